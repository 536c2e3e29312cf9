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
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
	"github.com/shardfeed/shardfeed/shards/internal/source"
	"github.com/shardfeed/shardfeed/shards/internal/target"
)

// planName and the functions below name the hidden objects that doc.go lists.
const planName = manifest.UploadDir + "plan.json"

func attemptName(token string) string { return manifest.UploadDir + "attempt-" + token }
func commitName(token string) string  { return manifest.UploadDir + "commit-" + token + ".json" }

func recordPrefix(part int) string { return fmt.Sprintf("%srecord-%05d-", manifest.UploadDir, part) }
func recordName(part, number int) string {
	return fmt.Sprintf("%s%06d.json", recordPrefix(part), number)
}

var hiddenName = lazy.Regexp(`^` + regexp.QuoteMeta(manifest.UploadDir) +
	`(?:plan\.json|attempt-(` + manifest.Token + `)|commit-(` + manifest.Token + `)\.json|record-(\d{5})-(\d{6,9})\.json)$`)

// existsError is an error that wraps fs.ErrExist, with other words.
type existsError string

func (e existsError) Error() string { return string(e) }
func (e existsError) Unwrap() error { return fs.ErrExist }

const (
	errExists     = existsError("destination already exists")
	errUnfinished = existsError("destination has an unfinished write")
)

// output is the URL of a prefix, without a slash at the end. Its methods take names below it.
type output string

func parseOutput(url string) (output, error) {
	url = strings.TrimSuffix(url, "/")
	return output(url), target.Check(url)
}

func (o output) url(name string) string { return string(o) + "/" + name }

// errTaken returns the error for an output that another write has finished.
func (o output) errTaken() error {
	return fmt.Errorf("cannot write to %s: %w; choose a different prefix", o, errExists)
}

// errForeign returns the error for an object that is in the way.
func (o output) errForeign(name string) error {
	return fmt.Errorf("found unrelated object %s: %w; choose a different prefix, or move the object elsewhere", o.url(name), errExists)
}

func section(content []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(content), 0, int64(len(content)))
}

func (o output) create(ctx context.Context, name string, content []byte) error {
	return source.Create(ctx, o.url(name), section(content))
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
		return o.damaged(name, err)
	}
	return nil
}

func (o output) damaged(name string, cause error) error {
	return fmt.Errorf("%s is corrupt or missing: %v; delete all objects under the output prefix %s to start again", o.url(name), cause, o)
}

func (o output) remove(ctx context.Context, names ...string) error {
	return parallel.For(ctx, len(names), parallel.Requests, func(ctx context.Context, i int) error {
		return source.Remove(ctx, o.url(names[i]))
	})
}

// registerToken creates the object that proves a token to be ours. That also shows whether the prefix
// can be written.
func (o output) registerToken(ctx context.Context, token string) error {
	return target.Probe(ctx, o.url(attemptName(token)))
}

// contents is a listing of an output.
type contents struct {
	files          map[string]source.File // by name
	attempts       map[string]bool        // by token
	commits        []string               // their tokens
	records        map[int]int            // by part, the number of its last record plus 1
	planAndRecords []string               // the names of the plan and the records
	others         []string               // the names of all that isn't listed above
}

// list lists the objects whose names begin with prefix.
func (o output) list(ctx context.Context, prefix string) (*contents, error) {
	files, err := source.Objects(ctx, o.url(prefix))
	if err != nil {
		return nil, err
	}
	c := &contents{files: map[string]source.File{}, attempts: map[string]bool{}, records: map[int]int{}}
	for _, f := range files {
		name := strings.TrimPrefix(f.Name, o.url(""))
		if f.Size == 0 && strings.HasSuffix(f.Name, "/") { // consoles make these for folders
			continue
		}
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

func (c *contents) has(name string) bool {
	_, ok := c.files[name]
	return ok
}

// isShard reports whether an object is a shard of a registered attempt.
func (c *contents) isShard(name string) bool { return c.attempts[manifest.TokenOf(path.Base(name))] }

// inspect returns the contents of the output, unless that is finished. It fails if there are
// objects that no attempt has made.
func (a *Attempt) inspect() (*contents, error) {
	found, unknown, err := a.listUnknown()
	if err != nil {
		return nil, err
	}
	if unknown != nil {
		// A listing isn't atomic: it may have a new shard, and not the token that came before it.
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
		return nil, a.out.errForeign(unknown[0])
	}
	return found, a.out.checkName(a.ctx)
}

// listUnknown lists the output, and returns the names of objects that belong to no unfinished attempt.
// It doesn't look for them beside the first index.json.
func (a *Attempt) listUnknown() (found *contents, unknown []string, err error) {
	found, err = a.out.list(a.ctx, "")
	if err != nil {
		return nil, nil, err
	}
	if found.has(a.firstIndex()) {
		return found, nil, nil
	}
	commits, err := a.out.readCommits(a.ctx, found)
	if err != nil {
		return nil, nil, err
	}
	for _, name := range found.others {
		planned := slices.ContainsFunc(commits, func(c *commit) bool { return c.Files[name] != nil })
		if !found.isShard(name) && (!planned || isIndex(name)) {
			unknown = append(unknown, name)
		}
	}
	return found, unknown, nil
}

// checkName fails if an object has the name of the prefix. Readers would open that.
func (o output) checkName(ctx context.Context) error {
	if strings.Count(string(o), "/") == 2 { // it is a bucket
		return nil
	}
	_, err := source.Beside(ctx, source.File{Name: string(o)}, path.Base(string(o)))
	if err == nil {
		return fmt.Errorf("cannot write to %s, which is an object rather than a prefix: %w; choose a different prefix",
			o, errExists)
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) { // as under a policy for the prefix
		return nil
	}
	return err
}
