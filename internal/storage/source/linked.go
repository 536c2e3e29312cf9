//go:build !nocloud

package source

import (
	"github.com/shardfeed/shardfeed/internal/storage/source/azure"
	"github.com/shardfeed/shardfeed/internal/storage/source/gcs"
	"github.com/shardfeed/shardfeed/internal/storage/source/s3"
)

// linkStores registers the constructors of the Azure, Google Cloud Storage and S3 clients.
func linkStores() {
	storeConstructors["az"] = azure.New
	storeConstructors["gs"] = gcs.New
	storeConstructors["s3"] = s3.New
}
