package upload

import (
	"errors"
	"io/fs"

	"github.com/shardfeed/shardfeed/internal/storage/columns/classfile"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
)

// This file carries class files, which are too large for a shard's record, to the attempt that joins the parts.

const classesPrefix = manifest.UploadDir + "classes-"

// storeClassFile stores the class file of s under its digest, unless this attempt has already done so. A temporary
// upload only keeps it in memory, because no other attempt will join its shards.
func (a *Attempt) storeClassFile(s *storedShard) error {
	content := s.classFile
	s.classFile = nil
	if content == nil || a.classFiles[s.Classes] != nil {
		return nil
	}
	if !a.cfg.Temporary {
		if err := a.out.create(a.ctx, classesPrefix+s.Classes, content); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	if a.classFiles == nil {
		a.classFiles = map[string][]byte{}
	}
	a.classFiles[s.Classes] = content
	return nil
}

// mergeClassFiles returns the class file for the shards of a table, or nil if they need none.
func (a *Attempt) mergeClassFiles(table string, shards []*storedShard) (merged []byte, err error) {
	isMerged := map[string]bool{"": true}
	for _, s := range shards {
		if s.Table != table || isMerged[s.Classes] {
			continue
		}
		content := a.classFiles[s.Classes]
		if content == nil {
			if content, err = a.out.get(a.ctx, classesPrefix+s.Classes); err != nil {
				return nil, err
			}
		}
		merged, isMerged[s.Classes] = classfile.Merge(merged, content), true
	}
	return merged, nil
}
