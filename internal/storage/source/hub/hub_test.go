package hub_test

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/hub"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/hubtest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// newHub starts a fake Hugging Face Hub in memory. To simulate an incomplete mirror, pass a regular expression for
// the paths that should return 404.
func newHub(t *testing.T, missingPaths ...string) *hubtest.Hub {
	s := &hubtest.Hub{CDN: "http://store.test:81"}
	server, _ := sourcetest.Serve(t, s)
	if len(missingPaths) > 0 {
		lacking := func(r *http.Request) bool { return regexp.MustCompile(missingPaths[0]).MatchString(r.URL.Path) }
		server.SetFault(testserver.If(lacking, testserver.Status(404, "")))
	}
	hubtest.Use(t, "http://store.test/")
	return s
}

func TestHubConformance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { sourcetest.TestBackend(t, sourcetest.HubDatasetURL+"/", true, newHub(t).Put) })
	synctest.Test(t, func(t *testing.T) {
		sourcetest.TestBackend(t, sourcetest.HubDatasetURL+"@refs/convert/parquet/", true, newHub(t).Put)
	})
}

func TestHubMirrorWithMissingEndpoints(t *testing.T) {
	for _, lacks := range []string{"/revision/|/set$", "/tree/"} {
		synctest.Test(t, func(t *testing.T) {
			sourcetest.TestBackend(t, sourcetest.HubDatasetURL+"/", true, newHub(t, lacks).Put)
		})
	}
}

func TestHubReportsBadURLsAndMissingToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHub(t)
		s.Put("a.csv", []byte("a\n1\n"))
		for name, want := range map[string]string{
			"hf://datasets/user/other/":       "hf://datasets/user/other/: the server returned 404 Not Found: Repository not found",
			"hf://datasets/user/set@v2/a.csv": "Invalid rev id: v2",
			"hf://datasets/user":              "expected hf://datasets/USER/NAME",
			"hf://user/model/a.csv":           "expected hf://datasets/USER/NAME",
		} {
			if _, err := source.List(t.Context(), name); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %s", name, err, want)
			}
		}
		t.Setenv("HF_TOKEN", "")
		t.Setenv("HF_HOME", t.TempDir())
		if _, err := source.List(t.Context(), "hf://datasets/user/set"); !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), "set HF_TOKEN") {
			t.Errorf("without a token: %v", err)
		}
		if err := os.WriteFile(os.Getenv("HF_HOME")+"/token", []byte(hubtest.Token+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if files, err := source.List(t.Context(), "hf://datasets/user/set"); err != nil || len(files) != 1 || files[0].Name != "hf://datasets/user/set/a.csv" {
			t.Errorf("with a token that hf auth login has stored: %v, %v", files, err)
		}
	})
}

// As in huggingface_hub, HF_HUB_DISABLE_IMPLICIT_TOKEN withholds both the stored token and HF_TOKEN.
func TestHubImplicitTokenCanBeDisabled(t *testing.T) {
	for _, fromVariable := range []string{"", hubtest.Token} {
		synctest.Test(t, func(t *testing.T) {
			s := &hubtest.Hub{CDN: "http://store.test:81"}
			s.Put("a.csv", []byte("a\n1\n"))
			var hasSeenToken atomic.Bool
			sourcetest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("Authorization") != "" {
					hasSeenToken.Store(true)
				}
				s.ServeHTTP(w, r)
			}))
			hubtest.Use(t, "http://store.test/")
			t.Setenv("HF_TOKEN", fromVariable)
			if err := os.WriteFile(os.Getenv("HF_HOME")+"/token", []byte(hubtest.Token), 0o600); err != nil {
				t.Fatal(err)
			}
			for _, value := range []string{"1", "True", "ON", "yes"} {
				t.Setenv("HF_HUB_DISABLE_IMPLICIT_TOKEN", value)
				_, err := source.List(t.Context(), "hf://datasets/user/set")
				if !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), "HF_HUB_DISABLE_IMPLICIT_TOKEN is set") {
					t.Errorf("with the value %s, got %v, want an error that names the variable", value, err)
				}
			}
			if hasSeenToken.Load() {
				t.Error("the token was sent")
			}
			for _, value := range []string{"", "0"} {
				t.Setenv("HF_HUB_DISABLE_IMPLICIT_TOKEN", value)
				if files, err := source.List(t.Context(), "hf://datasets/user/set"); err != nil || len(files) != 1 {
					t.Errorf("with the value %q, got %v and %v, want one file", value, files, err)
				}
			}
		})
	}
}

func TestHubRevisionSyntax(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		newHub(t).Put("en/partial-train/0.parquet", sourcetest.Content("x", 100))
		for _, revision := range []string{"~parquet", "refs/convert/parquet", "refs%2Fconvert%2Fparquet", "refs/pr/1", "main"} {
			for _, path := range []string{"", "/en/*/*.parquet"} {
				file := sourcetest.List(t, sourcetest.HubDatasetURL+"@"+revision+path)
				sourcetest.CheckReads(t, file, sourcetest.Content("x", 100))
			}
		}
	})
}

func TestHubReadsArePinnedToListedCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHub(t)
		s.Put("a.bin", sourcetest.Content("old", 100))
		s.Put("a.idx", sourcetest.Content("old", 10))
		f := sourcetest.List(t, sourcetest.HubDatasetURL+"/a.bin")
		s.Put("a.bin", sourcetest.Content("new", 100))
		s.Put("a.idx", sourcetest.Content("new", 10))
		sourcetest.CheckReads(t, f, sourcetest.Content("old", 100))
		index, err := source.Sibling(t.Context(), f, "a.idx")
		if err != nil {
			t.Fatal(err)
		}
		sourcetest.CheckReads(t, index, sourcetest.Content("old", 10))
		sourcetest.CheckReads(t, sourcetest.List(t, sourcetest.HubDatasetURL+"/a.bin"), sourcetest.Content("new", 100))
	})
}

// A file's download URL is resolved once, and is resolved again only after its signature expires.
func TestHubCachesResolvedURLs(t *testing.T) {
	for size, want := range map[int]int{10: 1, source.RangeSize + 1: 2} {
		synctest.Test(t, func(t *testing.T) {
			s, data := newHub(t), sourcetest.Content("x", size)
			s.Put("x", data)
			sourcetest.CheckReads(t, sourcetest.List(t, sourcetest.HubDatasetURL), data)
			s.Expire()
			sourcetest.CheckReads(t, sourcetest.List(t, sourcetest.HubDatasetURL), data)
			if log := fmt.Sprint(s.Requests()); strings.Count(log, "resolve") != want {
				t.Errorf("%d bytes: %s, want %d resolves", size, log, want)
			}
		})
	}
}

// A file that the Hub serves without a CDN redirect must be read completely, even if every response is cut off after
// 15 bytes.
func TestHubResumesInterruptedDownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := new(hubtest.Hub)
		server, _ := sourcetest.Serve(t, s)
		server.SetFault(testserver.If(func(r *http.Request) bool { return strings.Contains(r.URL.Path, "/resolve/") }, testserver.Cut(15)))
		hubtest.Use(t, "http://store.test")
		s.Put("x", sourcetest.Content("x", 40))
		sourcetest.CheckReads(t, sourcetest.List(t, sourcetest.HubDatasetURL), sourcetest.Content("x", 40))
	})
}

func TestHubWaitsForRateLimitReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, data := newHub(t), sourcetest.Content("x", source.RangeSize+1)
		s.Limit = 5 * time.Minute
		s.Put("x", data)
		ctx, said := sourcetest.CaptureWarnings(t)
		start := time.Now()
		files, err := source.List(ctx, sourcetest.HubDatasetURL)
		if err != nil || strings.Count(said.String(), "waiting 5m0s") != 1 {
			t.Fatalf("got error %v and warnings %q, want nil and one warning about the wait", err, said)
		}
		sourcetest.CheckReads(t, files[0], data)
		if took, log := time.Since(start), s.Requests(); took > 2*s.Limit+5*time.Second || len(log) != 5 {
			t.Errorf("%v, %v: want one refusal for the listing and one for the file", took, log)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		newHub(t).Limit = 1000 * time.Hour
		if _, err := source.List(t.Context(), sourcetest.HubDatasetURL); err == nil || !strings.Contains(err.Error(), "429") {
			t.Errorf("a limit without an end: %v", err)
		}
	})
}

func TestHubTokenIsTrimmedAndRefreshed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		newHub(t).Put("x", nil)
		t.Setenv("HF_TOKEN", " "+hubtest.Token+"\r\n")
		sourcetest.List(t, sourcetest.HubDatasetURL)

		home := os.Getenv("HF_HOME")
		write := func(name, text string) {
			if err := os.WriteFile(filepath.Join(home, name), []byte(text), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		t.Setenv("HF_TOKEN", "")
		t.Setenv("PATH", home)
		write("token", "hf_old")
		write("stored_tokens", "[browser]\nhf_token = hf_old\nrefresh_token = r\nexpires_at = 1\n")
		ctx, said := sourcetest.CaptureWarnings(t)
		if _, err := source.List(ctx, sourcetest.HubDatasetURL); !errors.Is(err, fs.ErrPermission) || strings.Count(said.String(), "hf auth login") != 1 {
			t.Errorf("an expired token without hf: %v, %s", err, said)
		}
		write("hf", "#!/bin/sh\necho "+hubtest.Token+` >"$HF_HOME/token"`)
		write("hf.bat", `@>"%HF_HOME%\token" echo `+hubtest.Token) // for Windows
		time.Sleep(time.Hour)
		sourcetest.List(t, sourcetest.HubDatasetURL)
	})
}

func TestHubRefusesDirectoryThatMirrorMayHaveCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sourcetest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.Contains(r.URL.Path, "/tree/") {
				w.WriteHeader(http.StatusNotFound)
				return
			}
			fmt.Fprintf(w, `{"siblings":[{"rfilename":"a/a","size":1},%s{"rfilename":"d/a","size":1}]}`, strings.Repeat(`{"rfilename":"b"},`, hub.MaxSiblings))
		}))
		hubtest.Use(t, "http://store.test")
		for path, isCutOff := range map[string]bool{"a/": false, "a/*": false, "d/a": false, "d/": true, "d/*": true, "d/b": true, "e/": true} {
			_, err := source.List(t.Context(), sourcetest.HubDatasetURL+"@"+strings.Repeat("0", 40)+"/"+path)
			if (err != nil) != isCutOff || err != nil && !strings.Contains(err.Error(), "may be incomplete") {
				t.Errorf("%s: got error %v, want one about an incomplete listing: %v", path, err, isCutOff)
			}
		}
	})
}
