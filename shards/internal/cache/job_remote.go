package cache

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/atomicdir"
	"github.com/shardfeed/shardfeed/internal/job"
	"github.com/shardfeed/shardfeed/internal/lazy"
	"github.com/shardfeed/shardfeed/internal/parallel"
	"github.com/shardfeed/shardfeed/shards/internal/index"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
	"github.com/shardfeed/shardfeed/shards/internal/source"
	"github.com/shardfeed/shardfeed/shards/internal/target"
)

// remoteJob is a Job whose index is an object of a store. Its processes share no disk. Each keeps
// its notes in the cache, and uploads them to a hidden prefix beside the index when its share is done.
type remoteJob struct {
	*Job
	made string
	old  *source.File // the index to replace, or nil
}

// sharesOf returns the hidden prefix of an index.
func sharesOf(url string) string {
	dir, name := path.Split(url)
	return dir + "." + name + ".parts/"
}

var shareName = lazy.Regexp(`^(\d+-of-\d+-[0-9a-f]{32}\.notes|probe-` + manifest.Token + `)$`)

func (j *remoteJob) sharePrefix(part int) string {
	return fmt.Sprintf("%s%d-of-%d-", sharesOf(j.Out), part, j.Parts)
}

func (j *remoteJob) share(part int) string { return j.sharePrefix(part) + j.made + ".notes" }

// CheckURL returns an error unless an index can be written to url.
func CheckURL(ctx context.Context, url string) error {
	if err := target.Check(url); err != nil {
		return err
	}
	if strings.Count(url, "/") == 2 {
		return fmt.Errorf("%s is a bucket: add a name, such as %s/train.index", url, url)
	}
	below, err := source.Objects(ctx, url+"/")
	if err != nil && !errors.Is(err, fs.ErrPermission) { // a policy may allow only some listings
		return err
	}
	if len(below) > 0 {
		return fmt.Errorf("%s: %w, and is a prefix of other objects: name a file, such as %s/train.index", url, fs.ErrExist, url)
	}
	if _, err := olderIndex(ctx, url); err != nil {
		return err
	}
	probe := sharesOf(url) + "probe-" + manifest.NewToken()
	if err := target.Probe(ctx, probe); err != nil {
		return err
	}
	return source.Remove(ctx, probe)
}

// olderIndex returns the index at url, or nil. It fails if another kind of object has its name.
func olderIndex(ctx context.Context, url string) (*source.File, error) {
	f, err := source.Beside(ctx, source.File{Name: url}, path.Base(url))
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
	if !index.Is(head) {
		return nil, errNoIndex(url)
	}
	return &f, nil
}

func (j *remoteJob) run(ctx context.Context) (bool, error) {
	return job.Run(job.Steps{
		Finished: func() (bool, error) { return j.current(ctx, j.Parts > 1) },
		Work:     func() error { return j.scanShare(ctx) },
		Join:     func() (bool, error) { return j.join(ctx) },
		Clean:    func() error { return j.clean(ctx) },
	})
}

// current sets j.old. If compare is set, it reports whether this job has written that.
func (j *remoteJob) current(ctx context.Context, compare bool) (ours bool, err error) {
	j.old, err = olderIndex(ctx, j.Out)
	if j.old == nil || !compare {
		return false, err
	}
	x, err := index.Read(ctx, *j.old)
	return err == nil && x.Made == j.made, context.Cause(ctx)
}

// scanShare uploads what this process's share of the files has, unless an earlier run has.
func (j *remoteJob) scanShare(ctx context.Context) error {
	if j.Parts == 1 { // join reads all that no log has
		return nil
	}
	if done, err := source.Objects(ctx, j.share(j.Part)); err != nil || len(done) > 0 {
		return err
	}
	if _, err := j.build(ctx, j.Part, j.Parts); err != nil {
		return err
	}
	notes, _ := os.ReadFile(j.file(j.Part, ".notes")) // an empty share has none, and join reads what is missing
	content := append([]byte(j.listing+" "+j.stamp+"\n"), notes...)
	if err := source.Create(ctx, j.share(j.Part), sectionOf(content)); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return errors.Join(os.RemoveAll(j.file(j.Part, ".notes")), os.RemoveAll(j.file(j.Part, ".stamp")))
}

func sectionOf(content []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(content), 0, int64(len(content)))
}

// allDone reports whether all shares are uploaded, for the same files and options.
func (j *remoteJob) allDone(ctx context.Context) (bool, error) {
	files, err := source.Objects(ctx, sharesOf(j.Out))
	if err != nil {
		return false, err
	}
	names := map[string]bool{}
	for _, f := range files {
		names[f.Name] = true
	}
	for part := range j.Parts {
		if names[j.share(part)] {
			continue
		}
		prefix := j.sharePrefix(part)
		if slices.ContainsFunc(files, func(f source.File) bool { return strings.HasPrefix(f.Name, prefix) }) {
			j.warnOfOther(part)
		}
		return false, nil
	}
	return true, nil
}

// download copies the notes of all shares to the local directory that build reads.
func (j *remoteJob) download(ctx context.Context) error {
	if err := j.create(); err != nil {
		return err
	}
	return parallel.For(ctx, j.Parts, parallel.Requests, func(ctx context.Context, part int) error {
		content, _, err := source.Get(ctx, j.share(part))
		if err != nil {
			return err
		}
		stamp, notes, _ := bytes.Cut(content, []byte("\n"))
		opts := atomicdir.FileOptions{Volatile: true}
		return errors.Join(atomicdir.WriteFile(j.file(part, ".stamp"), stamp, opts), atomicdir.WriteFile(j.file(part, ".notes"), notes, opts))
	})
}

// join writes the index from the notes of all shares, if they are done.
func (j *remoteJob) join(ctx context.Context) (complete bool, err error) {
	if j.Parts > 1 {
		if done, err := j.allDone(ctx); !done {
			return false, err
		}
	}
	unlock, err := j.lock(ctx)
	if err != nil {
		return false, err
	}
	defer unlock()
	if j.Parts > 1 {
		if err := j.download(ctx); err != nil {
			return false, err
		}
	}
	content, err := j.encode(ctx, j.made)
	if err != nil {
		return false, err
	}
	if ours, err := j.current(ctx, j.Parts > 1); ours || err != nil {
		return ours, err
	}
	if j.old == nil {
		err = source.Create(ctx, j.Out, sectionOf(content))
	} else {
		err = source.Replace(ctx, *j.old, sectionOf(content))
	}
	if !errors.Is(err, fs.ErrExist) {
		return err == nil, err
	}
	if ours, err := j.current(ctx, true); ours || err != nil {
		return ours, err
	}
	return false, fmt.Errorf("%s: another process has written another index meanwhile: run this one again to replace it", j.Out)
}

// clean removes the notes, here and in the store.
func (j *remoteJob) clean(ctx context.Context) error {
	_ = workLayout.List(j.work()).Remove() // other processes may be using or removing them
	files, err := source.Objects(ctx, sharesOf(j.Out))
	if err != nil {
		return err
	}
	return parallel.For(ctx, len(files), parallel.Requests, func(ctx context.Context, i int) error {
		if !shareName().MatchString(strings.TrimPrefix(files[i].Name, sharesOf(j.Out))) {
			return nil
		}
		return source.Remove(ctx, files[i].Name)
	})
}

// indexDir returns the directory of the index, for source.NewInventory.
func (j *Job) indexDir() string {
	if source.IsRemote(j.Out) {
		return j.Out[:strings.LastIndexByte(j.Out, '/')]
	}
	return filepath.Dir(j.Out)
}
