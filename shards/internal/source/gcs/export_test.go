//go:build !nocloud

package gcs

const MetadataTimeout = metadataTimeout

var MetadataToken = metadataToken
