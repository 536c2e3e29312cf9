package discover

// This file finds images and their masks or labels, which would become separate rows.

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/array"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// doubtMasks records a doubt if d contains images or arrays together with their masks or labels.
func (s *search) doubtMasks(d *Found) {
	if d.Format == nil || len(d.Files) == 0 {
		return
	}
	isSample, advice := format.IsMediaFile, "add a metadata.csv with the columns file_name and mask_file_name"
	if !d.Format.Folder {
		isSample = func(name string) bool { return array.NPY.HasSuffix(name) || array.NPZ.HasSuffix(name) }
		advice = "save them in one directory with names such as image_0.npy and mask_0.npy"
		if !isSample(d.Files[0].Name) {
			return
		}
	}
	if d.Format.Folder && folder.HasMetadata(d.Files) {
		return
	}
	if images, masks, found := format.FindMaskDirs(d.Files, s.relPath, isSample, !d.Format.Folder); found {
		s.doubt(note.Doubt{
			Cause: fmt.Sprintf("%s: the directory %q seems to contain the masks or labels of %q, but each file would be a separate row",
				s.path, masks.Name, images.Name),
			Files:  []string{images.Files[0].Name, masks.Files[0].Name},
			Advice: "to pair images with masks, " + advice,
		})
	} else if d.Format.ImageFolder {
		if image, mask, found := format.FindMasksBesideImages(d.Format.RowFiles(d.Files)); found {
			s.doubt(note.Doubt{
				Cause:  s.path + ": most images seem to have a mask beside them, but each file would be a separate row",
				Files:  []string{image, mask},
				Advice: "to pair images with masks, " + advice,
			})
		}
	}
}
