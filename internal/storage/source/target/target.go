// Package target validates the destination URL of a write to an object store. It checks, before any expensive work
// starts, that the URL can be written and read back.
package target

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/remote/scheme"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Check returns a fault.BadOption error unless url is an object store URL that readers will be able to open. url must
// not end in a slash.
func Check(url string) error {
	if err := checkURL(url); err != nil {
		return fault.Option("", err)
	}
	return nil
}

func checkURL(url string) error {
	displayURL := redact.Path(url)
	_, rest, _ := strings.Cut(url, "://")
	if source.IsRemote(url) {
		if err := source.CheckURL(url); err != nil {
			return err
		}
	}
	switch {
	case !scheme.IsStore(url) || rest == "":
		return fmt.Errorf("cannot write to %s: expected an object storage URL, such as s3://bucket/name, "+
			"gs://bucket/name or az://container/name", displayURL)
	case !fs.ValidPath(rest):
		return fmt.Errorf("cannot write to %s: the path must be valid UTF-8, and must not contain // or a \".\" or \"..\" element", displayURL)
	}
	return CheckName(displayURL, rest)
}

// CheckName returns an error if readers would interpret name as a glob pattern. displayURL is the URL that contains
// name, for the error message.
func CheckName(displayURL, name string) error {
	if strings.ContainsAny(name, source.Metacharacters) {
		list := strings.Join(strings.Split(source.Metacharacters, ""), " ")
		return fmt.Errorf("cannot write to %s: the name would be read as a glob pattern; choose a name without any of %s", displayURL, list)
	}
	return nil
}

// Probe tests write access by creating a small object at url. The caller must remove the object.
func Probe(ctx context.Context, url string) error {
	const text = "shardfeed is writing here\n"
	return source.Create(ctx, url, io.NewSectionReader(strings.NewReader(text), 0, int64(len(text))))
}
