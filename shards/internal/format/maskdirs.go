package format

import "github.com/shardfeed/shardfeed/internal/base/lazy"

// This file recognizes the names of directories that contain images, or their masks or labels.

const (
	imageWords = `image|img|photo|rgb|input|frame`
	// targetWords also occur in the names of ordinary classes.
	targetWords = `label|depth|target`
	maskWords   = `mask|annot|segment|trimap|ground.?truth|(^|[-_ ])(gt|seg|ann)(s|fine|coarse)?($|[-_ ])`
)

var (
	imageDirPattern  = lazy.Regexp(`(?i)(^|[-_ ]|jpeg|png|left)(` + imageWords + `)s?(tr|ts)?($|[-_ 0-9])`)
	maskDirPattern   = lazy.Regexp(`(?i)` + maskWords)
	targetDirPattern = lazy.Regexp(`(?i)` + targetWords)
	// classDirPattern matches names that describe the images themselves, such as with_mask or unlabeled.
	classDirPattern = lazy.Regexp(`(?i)(mask|labell?|target)ed|(^|[-_ ])(no|non|with|without)[-_ ]?(mask|label|target)`)
	rolePattern     = lazy.Regexp(`^(` + imageWords + `|` + targetWords + `|mask|annotation|segmentation|seg|gt)s?$`)
)

// IsImageDir reports whether a directory's name suggests a model's input images, as JPEGImages does.
func IsImageDir(name string) bool { return imageDirPattern().MatchString(name) }

// IsMaskDir reports whether a directory's name suggests the masks or labels of images in another directory.
func IsMaskDir(name string) bool {
	return (HasMaskWord(name) || targetDirPattern().MatchString(name)) && !classDirPattern().MatchString(name)
}

// HasMaskWord reports whether name contains a word for masks that is rare in the names of classes.
func HasMaskWord(name string) bool { return maskDirPattern().MatchString(name) }

// IsImageOrMaskWord reports whether a lowercase word only says that a file is an image or a mask.
func IsImageOrMaskWord(word string) bool { return rolePattern().MatchString(word) }
