// Package imaging decodes the image columns of a batch.
//
// Package shards/images decodes one column. This package decides which columns get a decoder, and
// keeps the images and masks of a row aligned. It knows nothing of plans, tables or file names: it
// gets a batch of image files, and returns a batch of pixels.
//
// # From options to decoders
//
// [Options.Decoders] (options.go) checks the options against the columns, and returns an images.Decoder for
// each column of images or masks. One column is the row's primary image. A column in mode "labels" is a mask,
// and gets the crop and the flip of the primary image. [NewBatchDecoder] (batchdecoder.go) orders the
// decoders, masks first, since a mask reads its size from the primary image's file. [BatchDecoder.Decode] runs
// them one after the other, and each makes a new batch.
//
// The crop and the flip are drawn from sampler.Rand(seed, epoch, sample). They don't depend on the
// rank, the worker or the column, so a resumed run gets the same pixels.
//
// # Frames
//
// Equal random numbers don't give equal crops, because a random crop is chosen in whole pixels. So
// the images of a row that have the same aspect ratio and the same limits of the crop share a frame:
// the size of the largest. The crop is chosen within the frame, and then scaled to each image.
// Take a row with an image of 800×600 pixels and a depth image of 400×300. Both have the frame 800×600.
// If the crop is (200,100)-(600,500) there, it is (100,50)-(300,250) in the depth image.
// [BatchDecoder.Frames] (align.go and frames.go) finds the frames of a row from the headers of its files.
//
// With shards.Options.Whole, the BatchDecoder decodes nothing. The command then decodes single images for
// Python's workers, with the same decoders and frames.
//
// # Warnings
//
// Cropping an image without its boxes, or interpolating the class numbers of a mask, gives wrong
// training data without an error. The data doesn't say which columns are such targets, so
// coordinates.go guesses them from names, types and values, and masks.go from the files. A guess
// causes at most one warning for each column, and never changes a pixel. There are two exceptions: names
// help to choose the primary image, and Options.checkAugment rejects an augmentation that would
// change a mask or move pixels away from their targets.
package imaging
