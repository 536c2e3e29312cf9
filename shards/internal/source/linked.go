//go:build !nocloud

package source

// linkStores fills linked.
func linkStores() {
	linked["az"] = newAzure
	linked["gs"] = newGCS
	linked["s3"] = newS3
}
