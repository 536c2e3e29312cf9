package train

import (
	"math"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/internal/engine"
)

// These are the statistics of ImageNet's RGB channels, which the pretrained models of torchvision and timm expect.
var (
	imageNetMean = []float64{0.485, 0.456, 0.406}
	imageNetStd  = []float64{0.229, 0.224, 0.225}
)

// testCropFraction is the part of a test image's shorter side that --augment keeps, as in Resize(256) followed by
// CenterCrop(224).
const testCropFraction = 224.0 / 256

// checkTransforms returns an error if --augment or --normalize is set for images that are not decoded from files.
func (o *options) checkTransforms() error {
	flag := "--augment"
	if !o.augment {
		flag = "--normalize"
	}
	for _, set := range []imageSet{o.datasets.train, o.datasets.test} {
		if isPixelArray := set.decoding.Width == 0; isPixelArray && (o.augment || o.normalize) {
			return cli.Usagef("%s requires image files such as JPEG or PNG, but %s contains arrays of pixels; omit %[1]s", flag, set.dataSplit)
		}
	}
	return nil
}

// transformedSets returns the training and test sets with --augment and --normalize applied to their decoding options.
func (o *options) transformedSets() (train, test imageSet) {
	train, test = o.datasets.train, o.datasets.test
	if o.augment {
		train.decoding.Crop, train.decoding.Flip = "random", true
		test.decoding.Resize = int(math.Round(float64(o.imageSize) / testCropFraction))
	}
	if o.normalize {
		for _, images := range []*engine.Images{&train.decoding, &test.decoding} {
			images.Type, images.Mean, images.Std = batch.Float32, imageNetMean, imageNetStd
		}
	}
	return train, test
}
