package feed

import (
	"crypto/sha256"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// fileFingerprints is the result of Call.Stamp. Unfinished writes store these hashes, and recompute their stored rows
// if one has changed.
type fileFingerprints struct {
	// Files changes if a local file is written, replaced or copied: see storage.Origin.Stamp.
	Files string `json:"files"`
	// Companions covers the sizes and the modification times or ETags of all files. The dataset's version already covers
	// those of the data files, so a write sees it change only with a companion file, such as a file of labels.
	Companions string `json:"companions"`
}

func fingerprintFiles(tables []*storage.Table) (fileFingerprints, error) {
	var result fileFingerprints
	versions := sha256.New()
	for _, table := range tables {
		origin := table.Origin()
		stamp, err := origin.Stamp()
		if err != nil {
			return result, err
		}
		result.Files += stamp
		for _, file := range origin.Files {
			var local disk.Version
			if file.Path != "" {
				if local, err = disk.StatVersion(file.Path); err != nil {
					return result, err
				}
			}
			fmt.Fprintln(versions, file.Size, file.Version, local.Modified)
		}
	}
	result.Companions = fmt.Sprintf("%.16x", versions.Sum(nil))
	return result, nil
}
