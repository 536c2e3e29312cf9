package indexing

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/target"
)

// objectStorage implements indexStorage on an object store, for processes that do not share a disk. Each process
// writes its scan log in the local cache, and then uploads it to a hidden prefix next to the index.
type objectStorage struct{ *Job }

// logPrefix returns the hidden object prefix that holds the scan logs for the index at url.
func logPrefix(url string) string {
	dir, name := path.Split(url)
	return dir + "." + name + ".parts/"
}

var tempObjectName = lazy.Regexp(`^(\d+-of-\d+-[0-9a-f]{32}\.notes|probe-` + manifest.TokenPattern + `)$`)

func (j objectStorage) logURL(part int) string {
	return logPrefix(j.Out) + j.logName(part, j.inputsKey) + ".notes"
}

// CheckURL returns an error unless an index can be written to url.
func CheckURL(ctx context.Context, url string) error {
	if err := target.Check(url); err != nil {
		return err
	}
	if strings.Count(url, "/") == 2 {
		return fmt.Errorf("%s is a bucket; add a file name, such as %s/train.index", url, url)
	}
	children, err := source.Objects(ctx, url+"/")
	if err != nil && !errors.Is(err, fs.ErrPermission) { // an access policy may forbid listing this prefix
		return err
	}
	if len(children) > 0 {
		return fmt.Errorf("cannot write the index to %s because it is a directory: %w; specify a file name, "+
			"such as %s/train.index", url, fs.ErrExist, url)
	}
	if _, err := findExistingIndex(ctx, url); err != nil {
		return err
	}
	probe := logPrefix(url) + "probe-" + manifest.NewToken()
	if err := target.Probe(ctx, probe); err != nil {
		return err
	}
	return source.Remove(ctx, probe)
}

// findExistingIndex returns the index file at url, or nil if there is none. It returns an error if the object at url
// is not an index.
func findExistingIndex(ctx context.Context, url string) (*source.File, error) {
	f, err := source.Sibling(ctx, source.File{Name: url}, path.Base(url))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	r, err := source.Open(ctx, f)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	head, err := io.ReadAll(io.NewSectionReader(r, 0, min(f.Size, 256)))
	if err != nil {
		return nil, err
	}
	if !index.HasHeader(head) {
		return nil, notIndexError(url)
	}
	return &f, nil
}

func (j objectStorage) isUpToDate(ctx context.Context) (bool, error) {
	old, err := findExistingIndex(ctx, j.Out)
	if err != nil {
		return false, err
	}
	return j.matchesInputs(ctx, old), context.Cause(ctx)
}

// matchesInputs reports whether the index file f was built from this job's files and options. It returns false if f
// is nil or unreadable, so that the index is written again.
func (j objectStorage) matchesInputs(ctx context.Context, f *source.File) bool {
	if f == nil {
		return false
	}
	x, err := index.Read(ctx, *f)
	return err == nil && x.InputsKey == j.inputsKey
}

func (j objectStorage) publish(ctx context.Context) error {
	notes, err := os.ReadFile(j.workFile(j.Part, ".notes"))
	if fault.IsStorageFailure(err) { // an empty share has no log
		return err
	}
	content := append([]byte(j.listing+" "+j.stamp+"\n"), notes...)
	if err := source.Create(ctx, j.logURL(j.Part), newSectionReader(content)); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return errors.Join(os.RemoveAll(j.workFile(j.Part, ".notes")), os.RemoveAll(j.workFile(j.Part, ".stamp")))
}

func newSectionReader(content []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(content), 0, int64(len(content)))
}

func (j objectStorage) listPublished(ctx context.Context) (map[string]bool, error) {
	files, err := source.Objects(ctx, logPrefix(j.Out))
	shares := map[string]bool{}
	for _, f := range files {
		shares[strings.TrimSuffix(path.Base(f.Name), ".notes")] = true
	}
	return shares, err
}

func (j objectStorage) fetch(ctx context.Context) error {
	return parallel.For(ctx, j.Parts, parallel.Requests, func(ctx context.Context, part int) error {
		content, _, err := source.Get(ctx, j.logURL(part))
		if err != nil {
			return err
		}
		stamp, notes, _ := bytes.Cut(content, []byte("\n"))
		opts := atomicdir.FileOptions{Volatile: true}
		return errors.Join(atomicdir.WriteFile(j.workFile(part, ".stamp"), stamp, opts), atomicdir.WriteFile(j.workFile(part, ".notes"), notes, opts))
	})
}

func (j objectStorage) write(ctx context.Context, content []byte) error {
	old, err := findExistingIndex(ctx, j.Out)
	if err != nil || j.Parts > 1 && j.matchesInputs(ctx, old) { // another machine may have written the index
		return err
	}
	if old == nil {
		err = source.Create(ctx, j.Out, newSectionReader(content))
	} else {
		err = source.Replace(ctx, *old, newSectionReader(content))
	}
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	if ours, err := j.isUpToDate(ctx); ours || err != nil {
		return err
	}
	return fmt.Errorf("%s: another process wrote a different index at the same time; run the command again to replace it", j.Out)
}

func (j objectStorage) clean(ctx context.Context) error {
	_ = workLayout.List(j.workDir()).Remove() // other processes may be using or removing these files
	files, err := source.Objects(ctx, logPrefix(j.Out))
	if err != nil {
		return err
	}
	return parallel.For(ctx, len(files), parallel.Requests, func(ctx context.Context, i int) error {
		if !tempObjectName().MatchString(strings.TrimPrefix(files[i].Name, logPrefix(j.Out))) {
			return nil
		}
		return source.Remove(ctx, files[i].Name)
	})
}

// indexDir returns the directory or URL prefix that contains the index file.
func (j *Job) indexDir() string {
	if source.IsRemote(j.Out) {
		return j.Out[:strings.LastIndexByte(j.Out, '/')]
	}
	return slashpath.Dir(j.Out)
}
