package upload

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/target"
)

// planName is the name of the object that stores the upload's plan. See doc.go for all bookkeeping objects.
const planName = manifest.UploadDir + "plan.json"

func attemptName(token string) string { return manifest.UploadDir + "attempt-" + token }
func commitName(token string) string  { return manifest.UploadDir + "commit-" + token + ".json" }

func recordPrefix(part int) string { return fmt.Sprintf("%srecord-%05d-", manifest.UploadDir, part) }
func recordName(part, number int) string {
	return fmt.Sprintf("%s%06d.json", recordPrefix(part), number)
}

var hiddenName = lazy.Regexp(`^` + regexp.QuoteMeta(manifest.UploadDir) +
	`(?:plan\.json|classes-[0-9a-f]{64}|attempt-(` + manifest.TokenPattern + `)|commit-(` + manifest.TokenPattern + `)\.json|record-(\d{5})-(\d{6,9})\.json)$`)

// existsError is an error with a custom message that wraps fs.ErrExist.
type existsError string

func (e existsError) Error() string { return string(e) }
func (e existsError) Unwrap() error { return fs.ErrExist }

const (
	errExists     = existsError("destination already exists")
	errUnfinished = existsError("destination has an unfinished write")
)

// output is the URL of an upload's destination prefix, without a trailing slash. Its methods take object names
// relative to that prefix.
type output string

func parseOutput(url string) (output, error) {
	url = strings.TrimSuffix(url, "/")
	return output(url), target.Check(url)
}

func (o output) url(name string) string { return string(o) + "/" + name }

// alreadyExistsError returns the error for an output that was already finished by another write.
func (o output) alreadyExistsError() error {
	return fmt.Errorf("cannot write to %s: %w; choose a different prefix", o, errExists)
}

// unrelatedObjectError returns the error for an object under the output prefix that does not belong to the upload.
func (o output) unrelatedObjectError(name string) error {
	return fmt.Errorf("found unrelated object %s: %w; choose a different prefix, or move the object elsewhere", o.url(name), errExists)
}

func newSectionReader(content []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(content), 0, int64(len(content)))
}

func (o output) create(ctx context.Context, name string, content []byte) error {
	return source.Create(ctx, o.url(name), newSectionReader(content))
}

func (o output) createJSON(ctx context.Context, name string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return o.create(ctx, name, text)
}

func (o output) get(ctx context.Context, name string) ([]byte, error) {
	content, _, err := source.Get(ctx, o.url(name))
	return content, err
}

func (o output) getJSON(ctx context.Context, name string, value any) error {
	text, err := o.get(ctx, name)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, value); err != nil {
		return o.corruptError(name, err)
	}
	return nil
}

func (o output) corruptError(name string, cause error) error {
	return fmt.Errorf("%s is corrupt or missing: %v; delete all objects under the output prefix %s to start again", o.url(name), cause, o)
}

func (o output) remove(ctx context.Context, names ...string) error {
	return parallel.For(ctx, len(names), parallel.Requests, func(ctx context.Context, i int) error {
		return source.Remove(ctx, o.url(names[i]))
	})
}

// registerToken creates the marker object for an attempt's token, which identifies shards named with that token as
// part of the upload. It also serves as a test of write access.
func (o output) registerToken(ctx context.Context, token string) error {
	return target.Probe(ctx, o.url(attemptName(token)))
}

// listing contains the objects under an output prefix, classified by their role in the upload.
type listing struct {
	files          map[string]source.File // all objects, by relative name
	attempts       map[string]bool        // the tokens of the registered attempts
	commits        []string               // the tokens of the attempts that stored a commit
	records        map[int]int            // the length of each part's log (highest record number + 1)
	planAndRecords []string               // the object names of the plan, the log records and their class files
	others         []string               // the names of all remaining objects, such as shards
}

// list lists the objects whose names begin with prefix.
func (o output) list(ctx context.Context, prefix string) (*listing, error) {
	files, err := source.Objects(ctx, o.url(prefix))
	if err != nil {
		return nil, err
	}
	c := &listing{files: map[string]source.File{}, attempts: map[string]bool{}, records: map[int]int{}}
	for _, f := range source.DeleteFolderMarkers(files) {
		name := strings.TrimPrefix(f.Name, o.url(""))
		c.files[name] = f
		switch m := hiddenName().FindStringSubmatch(name); {
		case m == nil:
			c.others = append(c.others, name)
		case m[1] != "":
			c.attempts[m[1]] = true
		case m[2] != "":
			c.commits = append(c.commits, m[2])
		case m[3] != "":
			part, _ := strconv.Atoi(m[3]) // both have at most 9 digits
			number, _ := strconv.Atoi(m[4])
			c.records[part] = max(c.records[part], number+1)
			fallthrough
		default:
			c.planAndRecords = append(c.planAndRecords, name)
		}
	}
	return c, nil
}

func (c *listing) has(name string) bool {
	_, ok := c.files[name]
	return ok
}

// isShard reports whether name is a shard uploaded by a registered attempt.
func (c *listing) isShard(name string) bool { return c.attempts[manifest.ParseToken(path.Base(name))] }

// inspect lists the objects under the output prefix, and returns an error if any of them does not belong to the
// upload. If the output is already finished, it sets a.finished and returns nil.
func (a *Attempt) inspect() (*listing, error) {
	found, unknown, err := a.listUnknown()
	if err != nil {
		return nil, err
	}
	if unknown != nil {
		// Listing is not atomic: it may include a new shard but miss the token that was registered before it. So
		// report only objects that are unknown in two consecutive listings.
		before := map[string]bool{}
		for _, name := range unknown {
			before[name] = true
		}
		found, unknown, err = a.listUnknown()
		if err != nil {
			return nil, err
		}
		unknown = slices.DeleteFunc(unknown, func(name string) bool { return !before[name] })
	}
	if len(found.files) > 0 {
		if err := a.checkFinished(); err != nil || a.finished {
			return nil, err
		}
	}
	if len(unknown) > 0 {
		return nil, a.out.unrelatedObjectError(unknown[0])
	}
	return found, a.out.checkNotObject(a.ctx)
}

// listUnknown returns a listing of the output, and the names of the objects that no attempt accounts for. If the
// manifest that finishes the output already exists, unknown is nil.
func (a *Attempt) listUnknown() (found *listing, unknown []string, err error) {
	found, err = a.out.list(a.ctx, "")
	if err != nil {
		return nil, nil, err
	}
	if found.has(a.firstManifest()) {
		return found, nil, nil
	}
	commits, err := a.out.readCommits(a.ctx, found)
	if err != nil {
		return nil, nil, err
	}
	for _, name := range found.others {
		planned := slices.ContainsFunc(commits, func(c *commit) bool { return c.Files[name] != nil })
		if !found.isShard(name) && (!planned || isManifest(name)) {
			unknown = append(unknown, name)
		}
	}
	return found, unknown, nil
}

// checkNotObject returns an error if an object has the same name as the output prefix, because readers would open
// that object instead of the dataset. They skip an empty object as a folder marker.
func (o output) checkNotObject(ctx context.Context) error {
	if strings.Count(string(o), "/") == 2 { // the output is a whole bucket
		return nil
	}
	f, err := source.Sibling(ctx, source.File{Name: string(o)}, path.Base(string(o)))
	if err == nil && f.Size > 0 {
		return fmt.Errorf("cannot write to %s, which is an object rather than a prefix: %w; choose a different prefix",
			o, errExists)
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) { // a policy may allow access only below the prefix
		return nil
	}
	return err
}
