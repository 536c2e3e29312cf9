//go:build !nocloud

package s3

const MaxS3Parts = maxS3Parts

var UsePathStyle = usePathStyle
