package source_test

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/shardfeed/shardfeed/internal/remote/scheme"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/hubtest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// List skips object keys that contain "//" or "/./". It warns about them only if they could be data files.
func TestSkippedReadmeAndLicenseKeysCauseNoWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sourcetest.NewStore(t)
		for key := range strings.FieldsSeq("rows/a.jsonl rows//README.md rows/./LICENSE logs/a.log logs//b.log") {
			s.Put(key, sourcetest.Content(key, 5))
		}
		for dir, warns := range map[string]bool{"rows/": false, "logs/": true} {
			ctx, said := sourcetest.CaptureWarnings(t)
			if files, err := source.List(ctx, "s3://bkt/"+dir); err != nil || len(files) != 1 || (said.Len() > 0) != warns {
				t.Errorf("%s: %v, %v, and the warnings %q", dir, files, err, said)
			}
		}
	})
}

func TestListSkipsKeysWithEmptyPathSegments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sourcetest.NewStore(t)
		for key, size := range map[string]int{
			"quiet/a": 5, "quiet/": 0, "quiet/sub/": 1, "quiet//empty": 0, "quiet//.hidden": 5, "quiet/_tmp//a": 5,
			"only//a": 5, "only//b": 5, "/lead": 5,
		} {
			s.Put(key, sourcetest.Content(key, size))
		}
		ctx, said := sourcetest.CaptureWarnings(t)
		for _, p := range []string{"quiet/", "quiet/*"} {
			if files, err := source.List(ctx, "s3://bkt/"+p); err != nil || len(files) != 1 || said.Len() > 0 {
				t.Errorf("%s, with markers and hidden files: %v, %v, and the warnings %q", p, files, err, said)
			}
		}
		_, err := source.List(ctx, "s3://bkt/only/")
		if !errors.Is(err, fs.ErrNotExist) || !strings.HasSuffix(err.Error(), "as in s3://bkt/only//") {
			t.Errorf("no other keys: %v", err)
		}
		for p, says := range map[string]string{"only//": "<nil>", "{quiet/,only//}": "create an index for each directory"} {
			files, _ := source.List(ctx, "s3://bkt/"+p)
			if _, err := source.NewInventory(files, "."); len(files) == 0 || !strings.Contains(fmt.Sprint(err), says) {
				t.Errorf("an index of %s: %v", p, err)
			}
		}
		for _, fault := range []testserver.Fault{nil, testserver.Status(500, "")} { // the second iteration uses the cached listing
			s.SetFault(fault)
			said.Reset()
			files, err := source.List(ctx, "s3://bkt/")
			if err != nil || len(files) != 1 || !strings.Contains(said.String(), "(3 objects are skipped)") {
				t.Errorf("the whole bucket: %v, %v, and the warnings %q", files, err, said)
			}
		}
	})
}

// pager describes how to fake the paginated listing API of one storage service.
type pager struct {
	root      string // URL of the directory d
	parameter string // query parameter that carries the page token
	use       func(t *testing.T)
	write     func(w http.ResponseWriter, keys []string, next string)
	noSize    string // a page with an object that has no size
}

var pagers = map[string]pager{
	"s3": {
		root: "s3://bkt/d/", parameter: "continuation-token",
		use: func(*testing.T) {},
		write: func(w http.ResponseWriter, keys []string, next string) {
			fmt.Fprintf(w, "<ListBucketResult><IsTruncated>%t</IsTruncated><NextContinuationToken>%s</NextContinuationToken>%s</ListBucketResult>",
				next != "", next, sourcetest.FormatAndJoin("<Contents><Key>d/%s</Key><Size>1</Size></Contents>", keys, ""))
		},
		noSize: "<ListBucketResult><Contents><Key>d/z</Key></Contents></ListBucketResult>",
	},
	"gs": {
		root: "gs://bkt/d/", parameter: "pageToken",
		use: func(t *testing.T) { t.Setenv("STORAGE_EMULATOR_HOST", "store.test") },
		write: func(w http.ResponseWriter, keys []string, next string) {
			fmt.Fprintf(w, `{"nextPageToken":%q,"items":[%s]}`, next, sourcetest.FormatAndJoin(`{"name":"d/%s","size":"1"}`, keys, ","))
		},
		noSize: `{"items":[{"name":"d/z"}]}`,
	},
	"az": {
		root: "az://bkt/d/", parameter: "marker",
		use: func(t *testing.T) { testserver.UseAzure(t, "http://store.test") },
		write: func(w http.ResponseWriter, keys []string, next string) {
			fmt.Fprintf(w, "<EnumerationResults><Blobs>%s</Blobs><NextMarker>%s</NextMarker></EnumerationResults>",
				sourcetest.FormatAndJoin("<Blob><Name>d/%s</Name><Properties><Content-Length>1</Content-Length></Properties></Blob>", keys, ""), next)
		},
		noSize: "<EnumerationResults><Blobs><Blob><Name>d/z</Name></Blob></Blobs></EnumerationResults>",
	},
	"hf": {
		root: sourcetest.HubDatasetURL + "@" + strings.Repeat("0", 40) + "/d/", parameter: "cursor",
		use: func(t *testing.T) { hubtest.Use(t, "http://store.test") },
		write: func(w http.ResponseWriter, keys []string, next string) {
			if next != "" {
				w.Header().Set("Link", `<?cursor=>; rel="first", <?cursor=`+next+`> ; type="application/json"; rel="next last"`)
			}
			fmt.Fprintf(w, "[%s]", sourcetest.FormatAndJoin(`{"type":"file","path":"d/%s","size":1}`, keys, ","))
		},
		noSize: `[{"type":"file","path":"d/z"}]`,
	},
}

// checkListing starts a server that calls respond for each page of a listing. It checks that source.List, and
// source.Objects where supported, return the space-separated names in want. If want is empty, they must fail.
func (p pager) checkListing(t *testing.T, want string, respond func(w http.ResponseWriter, token string)) {
	synctest.Test(t, func(t *testing.T) {
		sourcetest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { respond(w, r.FormValue(p.parameter)) }))
		p.use(t)
		check := func(files []source.File, err error) {
			if got := sourcetest.RelativeNames(p.root, files); got != want || (err == nil) != (want != "") {
				t.Errorf("%q, want %q: %v", got, want, err)
			}
			if err != nil && (errors.Is(err, fs.ErrNotExist) || !strings.HasPrefix(err.Error(), p.root)) {
				t.Errorf("the error means missing files, or lacks the URL: %v", err)
			}
		}
		check(source.List(t.Context(), p.root))
		if scheme.IsStore(p.root) {
			check(source.Objects(t.Context(), p.root))
		}
	})
}

// A paginated listing must either return every object or fail, even if the server sends empty, overlapping, repeated
// or malformed pages.
func TestPaginatedListingIsCompleteOrFails(t *testing.T) {
	type pages = map[string]string // maps a page token to "keys|next token"
	for store, p := range pagers {
		for name, c := range map[string]struct {
			pages pages
			want  string
		}{
			"empty pages":       {pages{"": "|1", "1": "a|2", "2": "|3", "3": "b|4", "4": "|"}, "a b"},
			"an overlap":        {pages{"": "a b|1", "1": "b c|2", "2": "a d|"}, "a b c d"},
			"no order":          {pages{"": "c a|1", "1": "b|"}, "a b c"},
			"the same token":    {pages{"": "a|1", "1": "b|1"}, ""},
			"a cycle":           {pages{"": "a|1", "1": "|2", "2": "|1"}, ""},
			"the same page":     {pages{"": "a b|1", "1": "a b|2", "2": "c|"}, ""},
			"back to the start": {pages{"": "a|1", "1": "b|2", "2": "a|"}, ""},
			"a missing page":    {pages{"": "a|1"}, ""},
		} {
			t.Run(store+"/"+name, func(t *testing.T) {
				p.checkListing(t, c.want, func(w http.ResponseWriter, token string) {
					keys, next, ok := strings.Cut(c.pages[token], "|")
					if !ok {
						w.WriteHeader(http.StatusNotFound)
						return
					}
					p.write(w, strings.Fields(keys), next)
				})
			})
		}
		t.Run(store+"/no end", func(t *testing.T) {
			if testing.Short() {
				t.Skip("thousands of requests")
			}
			p.checkListing(t, "", func(w http.ResponseWriter, token string) {
				number, _ := strconv.Atoi(token)
				p.write(w, nil, strconv.Itoa(number+1))
			})
		})
		for _, body := range []string{
			"", "ok", "null", "<html><body>Please log in</body></html>", `{"message":"please log in"}`, `{"error":{"code":500}}`,
			"<Error><Code>InternalError</Code></Error>", "<ListAllMyBucketsResult/>", "<EnumerationResults><Containers/></EnumerationResults>",
			p.noSize, p.noSize[:len(p.noSize)-1], p.noSize[:19],
		} {
			t.Run(store+"/no listing", func(t *testing.T) {
				p.checkListing(t, "", func(w http.ResponseWriter, token string) {
					if token == "" {
						p.write(w, []string{"a"}, "1")
						return
					}
					fmt.Fprint(w, body)
				})
				if t.Failed() {
					t.Logf("the second page was %q", body)
				}
			})
		}
	}
}
