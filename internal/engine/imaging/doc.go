// Package imaging decodes the image columns of a batch.
//
// Package internal/images decodes one column. This package decides which columns get a decoder, and
// keeps the images and masks of a row aligned. It knows nothing of plans, tables or file names: it
// gets a batch of image files, and returns a batch of pixels.
//
// # From options to decoders
//
// [Images.Decoders] (options.go) checks the options against the columns, and returns an images.Decoder for
// each column of images or masks. One column is the row's primary image. A column in mode "labels" is a
// segmentation mask, and gets the crop and the flip of the primary image.
//
// [BatchDecoder.Decode] (batchdecoder.go) runs the decoders one after the other. Each makes a new batch, in which
// pixels replace the files of its column. [NewBatchDecoder] puts the masks first, because a mask needs the primary
// image's file to read its size.
//
// The crop and the flip are drawn from sampler.Rand(seed, epoch, sample). They don't depend on the
// rank, the worker or the column, so a resumed run gets the same pixels.
//
// # Frames
//
// Equal random numbers don't give equal crops, because a random crop is chosen in whole pixels. So
// the crop is chosen once, within a common size called the frame, and is then scaled to each image. Images of a
// row share a frame if they have the same aspect ratio and the same limits for the crop. Their frame is the size of
// the largest image among them.
//
// Take a row with an image of 800×600 pixels and a depth image of 400×300. Both have the frame 800×600.
// If the crop is (200,100)-(600,500) there, it is (100,50)-(300,250) in the depth image.
// [BatchDecoder.Frames] (align.go and frames.go) finds the frames of a row from the headers of its files.
//
// The Python package reads individual rows (storage.Options.Whole). In that case, the BatchDecoder decodes nothing.
// Instead, the shardfeed command decodes single images for Python's workers, with the same decoders and frames.
//
// # Masks and coordinates
//
// Cropping an image without its boxes, or interpolating the class numbers of a mask, gives wrong
// training data. The data doesn't say which columns are such targets. Where names and values leave little doubt,
// masks.go decodes a column as labels, and boxes.go returns an error. Otherwise, coordinates.go guesses from names,
// types and values, and masks.go from the files. A guess causes at most one warning for each column.
//
// The guesses have two other uses. A column that is named like a mask is less likely to become the primary image.
// And Images.checkAugment rejects an augmentation that would change a mask or move pixels away from their targets.
package imaging
