// Package hubtest provides a fake Hugging Face Hub that serves one private dataset, user/set.
//
// It supports commits, paginated listings, a rate limit, and a CDN with signed URLs.
// python/tests/frameworks/test_hub.py verifies that the official Hub client works with it.
package hubtest

import (
	"bytes"
	"cmp"
	"crypto/sha1"
	"crypto/sha256"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

const (
	// Token is the prefix of every valid token. The rest of a token identifies the client.
	Token = "hf_secret"
	// Signature appears in every signed URL.
	Signature = "secret-signature"

	maxInlineBytes = 50 // files larger than this are served from the CDN
)

// Hub is an http.Handler that fakes the Hugging Face Hub and its CDN. Set its fields before the first request.
type Hub struct {
	CDN string // base URL of the CDN: a second host name served by this handler
	// Limit is how long a client receives 429 responses after its first request. API calls and file downloads are
	// limited separately.
	Limit time.Duration

	mu               sync.Mutex
	commits          []commit // commit history; each commit's index serves as its hash
	signatureVersion int      // incremented by Expire to invalidate previously signed URLs
	firstRequestAt   map[string]time.Time
	log              []Request
}

// Request is a request that the Hub has received.
type Request struct {
	Kind    string // "api" or "resolve"
	Client  string // the client's token without the Token prefix
	File    string
	Limited bool // whether the response was 429 Too Many Requests
}

type commit map[string]file

type file struct {
	content []byte
	gitID   string
	lfsID   string // Git LFS object ID (SHA-256); "" for small files
}

// Put commits a file to all branches.
func (h *Hub) Put(name string, content []byte) {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := commit{}
	if len(h.commits) > 0 {
		c = maps.Clone(h.commits[len(h.commits)-1])
	}
	f := file{content: bytes.Clone(content), gitID: gitBlobID(content)}
	if len(content) > maxInlineBytes {
		f.lfsID = fmt.Sprintf("%x", sha256.Sum256(content))
	}
	c[name] = f
	h.commits = append(h.commits, c)
}

// Expire invalidates all signed URLs issued so far.
func (h *Hub) Expire() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.signatureVersion++
}

// Requests returns the requests received so far, excluding CDN requests.
func (h *Hub) Requests() []Request {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.log)
}

// Start starts an empty Hub and its CDN, and sets the environment to use them until the test ends.
func Start(t testing.TB) *Hub {
	h := new(Hub)
	url := testserver.Start(t, h).URL
	h.CDN = strings.Replace(url, "127.0.0.1", "localhost", 1)
	Use(t, url)
	return h
}

// Use sets the environment to use the Hub at endpoint until the test ends. It hides the user's token.
func Use(t testing.TB, endpoint string) {
	for name, value := range map[string]string{
		"HF_ENDPOINT": endpoint, "HF_TOKEN": Token, "HF_HOME": t.TempDir(), "HF_HUB_DISABLE_IMPLICIT_TOKEN": "",
		"HF_TOKEN_PATH": "", "HUGGING_FACE_HUB_TOKEN": "", "HF_HUB_OFFLINE": "", "HF_DATASETS_OFFLINE": "",
	} {
		t.Setenv(name, value)
	}
}

// Certificate returns the PEM-encoded TLS certificate of s, for use with SSL_CERT_FILE.
func Certificate(s *testserver.Server) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
}

// ServeHTTP answers a request to the Hub or the CDN.
func (h *Hub) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h.mu.Lock()
	commits, signature := h.commits, fmt.Sprint(Signature, h.signatureVersion)
	h.mu.Unlock()
	if strings.HasSuffix(h.CDN, "//"+r.Host) {
		serveCDN(w, r, commits, signature)
		return
	}
	if r.URL.Path == "/oauth/token" && r.FormValue("grant_type") == "refresh_token" {
		json.NewEncoder(w).Encode(map[string]any{"access_token": Token, "expires_in": 30 * 24 * 3600})
		return
	}
	client, known := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer "+Token)
	_, rest, found := strings.Cut(r.URL.EscapedPath(), "/user/set")
	if !known {
		writeError(w, http.StatusUnauthorized, "RepoNotFound", "Repository not found")
		return
	}
	if !found {
		writeError(w, http.StatusNotFound, "RepoNotFound", "Repository not found")
		return
	}
	parts := append(strings.SplitN(cmp.Or(rest, "/revision/main"), "/", 4), "", "", "")
	action, revision := parts[1], parts[2]
	name, _ := url.PathUnescape(parts[3])
	if h.applyRateLimit(w, action, client, name) {
		return
	}
	commitIndex, err := strconv.Atoi(revision)
	if slices.Contains([]string{"main", "refs%2Fconvert%2Fparquet", "refs%2Fpr%2F1"}, revision) {
		commitIndex, err = len(commits)-1, nil
	}
	if err != nil || commitIndex < 0 || commitIndex >= len(commits) {
		writeError(w, http.StatusNotFound, "RevisionNotFound", "Invalid rev id: "+revision)
		return
	}
	hash := fmt.Sprintf("%040d", commitIndex)
	w.Header().Set("X-Repo-Commit", hash)
	switch f, ok := commits[commitIndex][name]; {
	case action == "revision":
		json.NewEncoder(w).Encode(map[string]any{"id": "user/set", "sha": hash, "siblings": commits[commitIndex].siblings()})
	case action == "tree":
		servePage(w, r, commits[commitIndex].listDir(name, strings.EqualFold(r.FormValue("recursive"), "true")))
	case action != "resolve" || !ok:
		writeError(w, http.StatusNotFound, "EntryNotFound", "Entry not found")
	case f.lfsID == "":
		w.Header().Set("ETag", `"`+f.gitID+`"`)
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(f.content))
	default:
		w.Header().Set("X-Linked-Size", strconv.Itoa(len(f.content)))
		w.Header().Set("X-Linked-Etag", `"`+f.lfsID+`"`)
		query := url.Values{"Signature": {signature}, "commit": {hash}, "file": {name}, "range": {r.Header.Get("Range")}}
		w.Header().Set("Location", h.CDN+"/"+f.lfsID+"?"+query.Encode())
		w.WriteHeader(http.StatusFound)
	}
}

// applyRateLimit logs a request, and responds with 429 if the client is currently rate-limited. It reports whether
// the request was rejected.
func (h *Hub) applyRateLimit(w http.ResponseWriter, action, client, name string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	kind, quota := "api", "api"
	if action == "resolve" {
		kind, quota = action, "resolvers"
	}
	if h.firstRequestAt == nil {
		h.firstRequestAt = map[string]time.Time{}
	}
	if h.firstRequestAt[kind+client].IsZero() {
		h.firstRequestAt[kind+client] = time.Now()
	}
	wait := h.Limit - time.Since(h.firstRequestAt[kind+client])
	h.log = append(h.log, Request{kind, client, name, wait > 0})
	w.Header().Set("RateLimit", fmt.Sprintf("%q;r=100;t=300", quota))
	if wait > 0 {
		w.Header().Set("RateLimit", fmt.Sprintf("%q;r=0;t=%.0f", quota, math.Ceil(wait.Seconds())))
		w.WriteHeader(http.StatusTooManyRequests)
	}
	return wait > 0
}

// serveCDN serves a file from a signed URL. It rejects requests that have an Authorization header, an invalid
// signature, or a byte range other than the signed one.
func serveCDN(w http.ResponseWriter, r *http.Request, commits []commit, signature string) {
	signedRange := r.FormValue("range")
	isRangeAllowed := signedRange == "" || signedRange == r.Header.Get("Range")
	isSigned := r.FormValue("Signature") == signature && isRangeAllowed
	if r.Header.Get("Authorization") != "" || !isSigned {
		w.WriteHeader(http.StatusForbidden)
		return
	}
	commitIndex, _ := strconv.Atoi(r.FormValue("commit"))
	w.Header().Set("ETag", `"`+strings.Repeat("e", 64)+`"`) // not the file's SHA-256
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(commits[commitIndex][r.FormValue("file")].content))
}

// servePage serves one page of a directory listing, with up to three entries per page.
func servePage(w http.ResponseWriter, r *http.Request, entries []map[string]any) {
	if len(entries) == 0 {
		writeError(w, http.StatusNotFound, "EntryNotFound", "Entry not found")
		return
	}
	begin, _ := strconv.Atoi(r.FormValue("cursor"))
	end := min(begin+3, len(entries))
	if end < len(entries) {
		q, scheme := r.URL.Query(), "http"
		if r.TLS != nil {
			scheme = "https"
		}
		q.Set("cursor", strconv.Itoa(end))
		w.Header().Set("Link", fmt.Sprintf(`<%s://%s%s?%s>; rel="next"`, scheme, r.Host, r.URL.EscapedPath(), q.Encode()))
	}
	json.NewEncoder(w).Encode(entries[begin:end])
}

func writeError(w http.ResponseWriter, status int, code, message string) {
	w.Header().Set("X-Error-Code", code)
	w.Header().Set("X-Error-Message", message)
	w.WriteHeader(status)
}

// listDir returns the entries of dir in the format of the Hub's tree API, sorted by path.
func (c commit) listDir(dir string, recursive bool) (all []map[string]any) {
	seen := map[string]bool{}
	for name, f := range c {
		for entryPath := name; entryPath != "."; entryPath = path.Dir(entryPath) {
			isOutside := dir != "" && !strings.HasPrefix(entryPath, dir+"/")
			isTooDeep := !recursive && path.Dir(entryPath) != path.Clean(dir)
			if isOutside || isTooDeep || seen[entryPath] {
				continue
			}
			seen[entryPath] = true
			e := map[string]any{"type": "directory", "path": entryPath, "size": 0, "oid": gitBlobID([]byte(entryPath))}
			if entryPath == name {
				e["type"] = "file"
				e["size"], e["oid"] = len(f.content), f.gitID
				if f.lfsID != "" {
					e["lfs"] = map[string]any{"oid": f.lfsID, "size": len(f.content), "pointerSize": 130}
				}
			}
			all = append(all, e)
		}
	}
	slices.SortFunc(all, func(a, b map[string]any) int { return strings.Compare(a["path"].(string), b["path"].(string)) })
	return all
}

// siblings lists all files in the commit, in the format of the "siblings" field of the Hub's dataset info response.
func (c commit) siblings() (all []map[string]any) {
	for name, f := range c {
		e := map[string]any{"rfilename": name, "size": len(f.content), "blobId": f.gitID}
		if f.lfsID != "" {
			e["lfs"] = map[string]any{"sha256": f.lfsID, "size": len(f.content), "pointerSize": 130}
		}
		all = append(all, e)
	}
	return all
}

// gitBlobID returns the Git object ID of a blob with the given content.
func gitBlobID(content []byte) string {
	return fmt.Sprintf("%x", sha1.Sum(fmt.Appendf(nil, "blob %d\x00%s", len(content), content)))
}
