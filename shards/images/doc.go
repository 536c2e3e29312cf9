// Package images decodes image files in batches: JPEG, PNG, WebP, GIF, BMP, TIFF, PPM, PGM and PBM.
// Most programs need only [Decoder.Fetch], or can set pipeline.Config.Images instead.
//
// Pass a function that reads batches of files to [Decoder.Fetch]. The function it returns produces
// batches of images that are ready for training: cropped, resized, flipped and normalized.
// [Decoder.Augment] adds operations such as RandAugment. A [Recipe] applies a complete list of
// torchvision transforms to a single file.
//
// # Optional libraries
//
// On x86-64 with AVX2, a built-in decoder reads baseline and progressive JPEG files. It produces the
// same pixels as libjpeg-turbo, but decodes only the cropped region.
// CMYK and unusual JPEG files, and all JPEG files on other CPUs, are decoded by libjpeg-turbo
// (Debian package libturbojpeg0), which is loaded at run time. If it is not installed, Go's standard
// library is used, which is several times slower. For the
// rare JPEG variants that the standard library does not support, the error asks for libjpeg-turbo, and
// batch.ReplaceBad does not replace the sample.
//
// libdeflate (libdeflate0) and libwebp (libwebp7) are also loaded at run time. They speed up PNG and
// WebP decoding without changing the result. "shardfeed doctor" reports which libraries are in use.
//
// # Compatibility with Pillow
//
// By default, the output matches Pillow's Image.open(file).convert("RGB"). Grayscale images become
// three equal channels, and 16-bit colors keep their upper 8 bits. Only the first frame of an
// animation is decoded. Alpha channels and color profiles are ignored. The EXIF orientation is applied
// only for TIFF files, or if [Decoder.Upright] is set.
//
// The output differs from Pillow's in these cases:
//
//   - Go's standard library rounds differently, so JPEG values differ by up to 3 out of 255.
//   - A JPEG image that is downscaled by a factor of 20 or more may be decoded at a lower resolution,
//     and values then differ by up to 2.
//   - Truncated and corrupt files return an error. Pillow decodes some of them, and fills the missing
//     part with gray.
//   - Pillow clips 16-bit grayscale values to 255. Such an image is an error here, unless [Decoder.Type]
//     can hold its values.
//   - A few BMP and TIFF variants, such as CMYK, return an error.
package images
