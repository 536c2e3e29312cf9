package source_test

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

func TestNoCloudBuildExcludesCloudSDKs(t *testing.T) {
	long.Test(t)
	needs.Program(t, "go")
	const module = "github.com/shardfeed/shardfeed/"
	cloud := regexp.MustCompile(`(?im)^(github\.com/(aws|azure|azuread)|cloud\.google\.com|golang\.org/x/oauth2)\b.*$`)
	for tags, want := range map[string]bool{"": true, "nocloud": false} {
		out, err := exec.Command("go", "list", "-deps", "-tags="+tags, module+"shards/...", module+"pipeline/...", module+"cmd/shardfeed").Output()
		if err != nil {
			t.Fatal(err)
		}
		if found := cloud.FindAllString(string(out), -1); len(found) > 0 != want {
			t.Errorf("with the tags %q, these are linked: %q", tags, found)
		}
	}
}

func TestNoCloudBuildRejectsObjectStorageURLs(t *testing.T) {
	sourcetest.NewStore(t).Put("x", []byte("x"))
	source.DisableObjectStores()
	for _, url := range []string{"s3://bkt/x", "gs://bkt/x", "az://bkt/x"} {
		_, listed := source.List(t.Context(), url)
		for _, err := range []error{listed, source.CheckURL(url), source.Create(t.Context(), url, sourcetest.SectionOf(nil))} {
			if err == nil || !strings.Contains(err.Error(), url) || !strings.Contains(err.Error(), "without the nocloud build tag") {
				t.Errorf("%s: got error %v, want one that names the URL and the nocloud build tag", url, err)
			}
		}
	}
	sourcetest.List(t, "http://store.test/bkt/x")
}

// The cache key for a URL's listing must not change, so that listings cached by earlier releases are still found.
func TestListingCacheKeyIsStable(t *testing.T) {
	sourcetest.NewStore(t)
	t.Setenv("AWS_PROFILE", "mine")
	t.Setenv("HF_ENDPOINT", "http://store.test")
	for url, want := range map[string]string{
		"s3://bkt/x/":                    "s3://bkt/x/  http://store.test mine\n",
		"hf://datasets/a/b/":             "hf://datasets/a/b http://store.test\n",
		"http://store.test/x?id=1&sig=2": "http://store.test/x[id=1]",
	} {
		if got := source.Identity(url); got != want {
			t.Errorf("%s: %q, want %q", url, got, want)
		}
	}
}

// A listed object must be readable even if its key contains a query string, as is common in website mirrors.
func TestKeyWithQueryStringIsReadable(t *testing.T) {
	s := sourcetest.NewStore(t)
	s.Put("site/page?token=1", []byte("x"))
	sourcetest.CheckReads(t, sourcetest.List(t, "s3://bkt/site/"), []byte("x"))
}
