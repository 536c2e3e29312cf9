//go:build !nocloud

package verify_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"fmt"
	"image"
	"image/png"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// verifyAndNameBadFiles verifies the dataset at url, and returns the base names of its bad files.
func verifyAndNameBadFiles(t *testing.T, url string) (verify.Totals, []string) {
	t.Helper()
	var bad []string
	v, err := verify.Dataset(url, storage.Options{}, nil, func(p verify.Problem) { bad = append(bad, path.Base(p.File)) })
	if err != nil {
		t.Fatal(err)
	}
	return v, bad
}

func TestVerifyReportsEveryArchivedImage(t *testing.T) {
	bucket := new(testserver.Bucket)
	server := testserver.StartS3(t, bucket)
	const numImages = 40
	for i := range numImages {
		var content bytes.Buffer
		png.Encode(&content, image.NewGray(image.Rect(0, 0, 1, i+1)))
		bucket.Put(fmt.Sprintf("d/%s/%02d.png", []string{"cat", "dog"}[i/20], i), content.Bytes())
	}
	archived := []string{"07.png", "08.png", "39.png"}
	server.SetFault(testserver.If(func(r *http.Request) bool { return slices.Contains(archived, path.Base(r.URL.Path)) },
		testserver.Status(http.StatusConflict, "InvalidObjectState")))
	v, bad := verifyAndNameBadFiles(t, "s3://"+bucket.Name+"/d/")
	if want := (verify.Totals{Files: numImages, Bad: len(archived), Rows: numImages - len(archived)}); v != want || !slices.Equal(bad, archived) {
		t.Errorf("got %+v with the bad files %q, want %+v and %q", v, bad, want, archived)
	}
}

// A shard that is stored with Content-Encoding: gzip is listed with its compressed size.
func TestVerifyComparesDecodedSizeWithShardList(t *testing.T) {
	var archive, stored bytes.Buffer
	w := tar.NewWriter(&archive)
	w.WriteHeader(&tar.Header{Name: "0.txt", Size: 1})
	w.Write([]byte("a"))
	w.Close()
	z := gzip.NewWriter(&stored)
	z.Write(archive.Bytes())
	z.Close()
	for size, wantBad := range map[int]string{archive.Len(): "", archive.Len() + 512: "0.tar"} {
		bucket := new(testserver.Bucket)
		testserver.StartS3(t, bucket)
		bucket.Put("d/0.tar", stored.Bytes())
		bucket.Put("d/list.json", fmt.Appendf(nil, `{"shardlist":[{"url":"0.tar","nsamples":1,"filesize":%d}]}`, size))
		if v, bad := verifyAndNameBadFiles(t, "s3://"+bucket.Name+"/d/"); v.Rows != 1 || strings.Join(bad, " ") != wantBad {
			t.Errorf("with a listed size of %d: got %+v with the bad files %q, want one row and %q", size, v, bad, wantBad)
		}
	}
}
