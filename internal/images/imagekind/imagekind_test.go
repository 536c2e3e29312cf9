package imagekind

import (
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestNamesMask(t *testing.T) {
	for want, names := range map[bool]string{
		true:  "mask Masks gtMask maskImage mask.png seg.png sem_seg segmentation segmap labelMap trimap annotation mask2",
		false: "image masked_image unmasked depth segment segway bbox label target annotated_image",
	} {
		for name := range strings.FieldsSeq(names) {
			if got := NamesMask(name); got != want {
				t.Errorf("NamesMask(%q) = %t, want %t", name, got, want)
			}
		}
	}
}
