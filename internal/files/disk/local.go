package disk

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/remote/scheme"
)

var (
	// cleanedURL matches a URL that a path library has cleaned, as in s3:/bucket. A single
	// letter is a drive of Windows.
	cleanedURL = lazy.Regexp(`^([a-zA-Z][a-zA-Z0-9+.:-]*[a-zA-Z0-9]):(/|$)`)
	// joinedURL matches a URL of a common store below a directory, as in /home/me/s3:/bucket.
	joinedURL = lazy.Regexp(`(?i)/(` + strings.Join(commonSchemes(), "|") + `):(/|$)`)
)

const lostSlash = "the URL is missing a slash or was joined to a local path, " +
	"so pass it as a plain string instead of using a path library"

// commonSchemes returns all spellings of the schemes that can be read, and a few that can't.
func commonSchemes() []string {
	names := []string{"hdfs", "r2", "oss"}
	for _, s := range scheme.All {
		names = append(names, s.Name)
		names = append(names, s.Others...)
	}
	return names
}

// CheckOutput returns an error if the name of a file or directory to write is a URL. The system
// would take s3://bucket for a local directory called "s3:".
func CheckOutput(name string) error {
	return checkLocal(name, "specify a local path or a path on a mounted file system, and upload the result afterwards")
}

// CheckTarget is CheckOutput for tables and indexes, which can also be written to an object store.
func CheckTarget(name string) error {
	if scheme.IsStore(name) && strings.HasSuffix(name, "://") { // without its last slash, it would be a local path
		return checkLocal(name, "specify a bucket and a prefix")
	}
	if scheme.IsStore(name) {
		return nil
	}
	url := urlIn(filepath.ToSlash(name))
	if scheme.IsStore(url) {
		return checkLocal(name, lostSlash)
	}
	if s, _ := scheme.Of(url); s.Form != "" {
		return checkLocal(name, s.Advice(redact.Path(url)))
	}
	return checkLocal(name, "specify a local path, or a URL that starts with s3://, gs:// or az://")
}

// ExplainMissing returns err, which is about a missing local path. If that path was made from a URL,
// it returns an error that says so instead, without the URL's secrets.
func ExplainMissing(name string, err error) error {
	url := urlIn(filepath.ToSlash(name))
	if url == "" {
		return err
	}
	return fmt.Errorf("cannot open URL %s, which was mistaken for a local path: %w; %s", redact.Path(url), fs.ErrNotExist, lostSlash)
}

func checkLocal(name, advice string) error {
	url := urlIn(filepath.ToSlash(name))
	if url == "" {
		return nil
	}
	if strings.HasPrefix(strings.ToLower(url), "file:") {
		advice = "specify the path without file://"
	}
	return fmt.Errorf("cannot write to URL %s; %s", redact.Path(url), advice)
}

// urlIn returns the URL that a name is or was made from, or "".
func urlIn(name string) string {
	if strings.Contains(name, "://") {
		return name
	}
	if cleanedURL().MatchString(name) {
		return cleanedURL().ReplaceAllString(name, "$1://")
	}
	at := joinedURL().FindStringIndex(name)
	if at == nil {
		return ""
	}
	_, err := os.Stat(name[:at[1]])
	if err == nil { // a local directory has that name
		return ""
	}
	return urlIn(name[at[0]+1:])
}
