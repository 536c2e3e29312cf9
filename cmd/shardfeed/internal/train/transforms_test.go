package train

import "testing"

func TestAugmentIsRandomOnlyInTraining(t *testing.T) {
	o := options{augment: true, imageSize: 224}
	train, test := o.transformedSets()
	if d := train.decoding; d.Crop != "random" || !d.Flip {
		t.Errorf("training images are decoded with %+v, want a random crop and a flip", d)
	}
	if d := test.decoding; d.Crop != "" || d.Flip || d.Resize != 256 {
		t.Errorf("test images are decoded with %+v, want only a resize to 256 before the center crop", d)
	}
}
