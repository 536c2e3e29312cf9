package scan

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"

	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// storedPreview is the form in which a preview is cached.
type storedPreview struct {
	Preview
	Types []format.Stored
}

var errUncacheable = errors.New("the preview omits a file that may be readable later")

// CachedPreview calls read only once for each key and version of the remote files, so that a held-out split keeps its
// types while the server is down.
func CachedPreview(ctx context.Context, key string, files []source.File, read func() (Preview, error)) (preview Preview, err error) {
	text, err := source.CachedForFiles(ctx, key, files, func() (_ []byte, err error) {
		if preview, err = read(); err != nil || preview.HasFailedUnit {
			return nil, cmp.Or(err, errUncacheable)
		}
		return stablejson.Marshal(storedPreview{preview, format.ToStored(preview.Types)})
	})
	if errors.Is(err, errUncacheable) {
		return preview, nil
	} else if err != nil {
		return preview, err
	}
	var stored storedPreview
	err = json.Unmarshal(text, &stored)
	stored.Preview.Types = format.FromStored(stored.Types)
	return stored.Preview, err
}
