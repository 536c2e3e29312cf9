package upload

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/remote/scheme"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/target"
)

// ErrOvertaken is wrapped by the error of an attempt that cannot continue because another attempt has
// recorded different rows for the same part, or has finished the output.
var ErrOvertaken = errors.New("another process has written to the same output dataset")

// IsURL reports whether name is an object storage URL, which begins with s3://, gs:// or az://.
func IsURL(name string) bool { return scheme.IsStore(name) }

// Config describes an attempt. The zero value writes one table in one part.
type Config struct {
	// Part ranges from 0 to Parts-1. Parts defaults to 1, and must be the same for all attempts.
	Part, Parts int
	// Plan contains the settings that all parts must agree on. A single part without Resume replaces an older plan.
	Plan json.RawMessage
	// Agree returns an error if a stored plan is incompatible. If it is nil, plans must be equal.
	Agree func(stored json.RawMessage) error
	// IsObsolete, if not nil, reports whether rows that were recorded under a compatible plan must be written again.
	// Such a part counts as unfinished, and its next attempt starts it again, even with Resume.
	IsObsolete func(stored json.RawMessage) bool
	// Resume continues after the part's recorded shards instead of starting the part again.
	// If there are several parts, a completed part stays complete in either case.
	Resume bool
	// Temporary marks a single-part upload that will not be resumed. Close removes its shards, unless Join
	// has succeeded. A finished output is then an error that wraps fs.ErrExist, unless an attempt
	// with the same Plan was killed before the end of Clean.
	Temporary bool
	// Announced makes Begin fail unless [Announce] has stored a compatible plan. The bucket is then known
	// to exist, so even the first request is retried during an outage.
	Announced bool
	// Tables names the subdirectories that get shards, such as splits. If it is empty, the only
	// table is the prefix itself, whose name is "".
	Tables []string
	// Session may be nil.
	Session *Session
}

// Attempt writes one part of an output. It is not safe for concurrent use.
type Attempt struct {
	ctx   context.Context
	cfg   Config
	out   output
	token string
	temp  *atomicdir.Dir

	log            partLog  // the part's log, as read so far
	recordsAtBegin int      // the length of the log at the time of Begin
	steps          []record // the records that this attempt has written or adopted
	start          Part     // the part's progress at the time of Begin
	otherRecord    string   // the object name of another part's record, or ""; see OtherNote

	pendingAdd     chan error        // receives the result of the background upload; nil if there is none
	err            error             // the error from an earlier Add or Done
	uploadedShards map[string]bool   // the names of the shards that this attempt may have created
	classFiles     map[string][]byte // the class files that this attempt has stored, by digest

	// These flags determine what Close may remove; see cleanUpOnClose. A request can take effect even if its
	// response is lost, so registered and committing are set before their requests are sent.
	//
	//	from                       flag        Close then removes
	//	newAttempt                 none        nothing, since nothing is stored
	//	Begin stores the token     registered  objects that no later attempt can resume from
	//	Join writes the output     committing  nothing, since an index.json that lists the shards may still appear
	//	anyone finishes the output finished    the same objects as Clean
	//
	// cancelled is independent of this sequence. If an upload was interrupted, its shard may appear after
	// Close. The token then stays registered, so that a later attempt can recognize the shard and remove it.
	registered   bool           // whether the attempt's registration object may exist
	cancelled    bool           // whether a shard upload was cancelled but may still complete
	committing   bool           // whether Join may have written a file of the output
	finished     bool           // whether any attempt has finished the output
	winner       *commit        // the commit that finished the output; nil if Clean has removed it
	joinedShards []*storedShard // the shards passed to Join
}

func newAttempt(ctx context.Context, url string, cfg Config) (*Attempt, error) {
	out, err := parseOutput(url)
	if err != nil {
		return nil, err
	}
	cfg.Parts = cmp.Or(cfg.Parts, 1)
	switch {
	case cfg.Part < 0 || cfg.Part >= cfg.Parts:
		return nil, fmt.Errorf("%s: part %d is out of range for %d parts (parts are numbered from 0)", out, cfg.Part, cfg.Parts)
	case cfg.Parts > manifest.MaxParts:
		return nil, fmt.Errorf("%s: too many parts (%d): must be at most %d", out, cfg.Parts, manifest.MaxParts)
	case cfg.Temporary && (cfg.Parts > 1 || cfg.Resume):
		return nil, fmt.Errorf("%s: invalid upload configuration: Temporary cannot be combined with Resume "+
			"or with Parts greater than 1", out)
	}
	for _, table := range cfg.Tables {
		if !fs.ValidPath(table) || table[0] == '.' {
			return nil, fmt.Errorf("%s: invalid table name %q: must be a relative path that does not start with a dot", out, table)
		}
		if err := target.CheckName(out.url(table), table); err != nil {
			return nil, err
		}
	}
	if len(cfg.Tables) == 0 {
		cfg.Tables = []string{""}
	}
	cfg.Plan, err = normalizeJSON(cfg.Plan)
	if err != nil {
		return nil, fmt.Errorf("%s: the upload plan is not valid JSON: %w", out, err)
	}
	ctx = cfg.Session.sourceContext(ctx)
	if cfg.Announced {
		source.AssumeReachable(ctx, url)
	}
	return &Attempt{ctx: ctx, cfg: cfg, out: out, token: manifest.NewToken(), uploadedShards: map[string]bool{}}, nil
}

// Check verifies that url can be written, and reports whether the output is already finished. It returns the errors
// of [Begin] that do not depend on the plan, such as a missing bucket, unrelated objects under the prefix, or missing
// write permission. It leaves no objects behind.
//
// If cfg.Parts is 0 and cfg.Temporary is not set, an unfinished output may have any number of parts.
func Check(ctx context.Context, url string, cfg Config) (finished bool, err error) {
	a, err := newAttempt(ctx, url, cfg)
	if err != nil {
		return false, err
	}
	found, err := a.inspect()
	if err != nil {
		return false, err
	}
	if a.finished {
		if cfg.Temporary && a.winner == nil {
			return true, a.out.alreadyExistsError()
		}
		return true, nil
	}
	if cfg.Parts > 0 || cfg.Temporary {
		if err := a.checkPlan(found); err != nil {
			return false, err
		}
	}
	if err := a.out.registerToken(a.ctx, a.token); err != nil {
		return false, err
	}
	return false, a.out.remove(a.ctx, attemptName(a.token))
}

// Announce stores the plan before any part begins, or fails if a different plan is stored. The plan remains until
// Clean or Discard. Tasks that set Config.Announced can then detect that their driver has aborted, or that they are
// connected to different storage. Announce does nothing if the output is finished.
func Announce(ctx context.Context, url string, cfg Config) error {
	a, err := newAttempt(ctx, url, cfg)
	if err != nil {
		return err
	}
	if _, err := a.inspect(); err != nil || a.finished {
		return err
	}
	if err := a.out.registerToken(a.ctx, a.token); err != nil { // no attempt removes the plan while this token is registered
		return err
	}
	a.cfg.Announced = true
	if err := a.storePlan(); err != nil {
		_ = a.out.remove(a.ctx, attemptName(a.token)) // err is the more useful error
		return err
	}
	return nil
}

// Begin starts an attempt to write to the prefix url. ctx applies to all methods of the Attempt.
// The caller must call Close.
//
// If the prefix contains unrelated objects, the error wraps fs.ErrExist. A finished
// output is not an error; see [Attempt.Finished].
func Begin(ctx context.Context, url string, cfg Config) (*Attempt, error) {
	a, err := newAttempt(ctx, url, cfg)
	if err != nil {
		return nil, err
	}
	a.temp, err = atomicdir.New(slashpath.Join(os.TempDir(), "shardfeed-upload-"+strconv.Itoa(os.Getuid())))
	if err != nil {
		return nil, fmt.Errorf("%s: cannot create a local staging directory: %w; set %s to a writable directory", a.out, err, disk.TempDirVariable)
	}
	err = os.Chmod(a.temp.Name, 0o700) // the parent directory is shared with other users
	if err == nil {
		err = os.Mkdir(a.Dir(), 0o777)
	}
	if err == nil {
		err = a.begin()
	}
	if err != nil {
		_ = a.Close() // the next attempt removes any leftovers
		return nil, err
	}
	return a, nil
}

func (a *Attempt) begin() error {
	found, err := a.inspect()
	if err != nil {
		return err
	}
	if !a.finished {
		err = a.register(found)
		if err == nil {
			return nil
		}
		if a.checkFinished() != nil || !a.finished { // if the output is finished, err was caused by another attempt's Clean
			return err
		}
	}
	_, err = a.Finished()
	if err != nil && a.winner != nil {
		_ = a.Clean() // err is the more useful error
	}
	return err
}

// register announces the attempt by storing its token and plan, and then loads the part's log so that the attempt can
// resume. found is the current listing of the output.
func (a *Attempt) register(found *listing) (err error) {
	if err := a.checkPlan(found); err != nil {
		return err
	}
	a.registered = true // the object may be created even if the request returns an error
	if err := a.out.registerToken(a.ctx, a.token); err != nil {
		return err
	}
	if a.cfg.Temporary {
		return nil
	}
	if !a.cfg.Announced {
		if err := a.storePlan(); err != nil {
			return err
		}
	}
	for part, count := range found.records {
		if name := recordName(part, count-1); part != a.cfg.Part && found.files[name].Size > found.files[a.otherRecord].Size {
			a.otherRecord = name // the largest record is the most likely to have a shard and a note
		}
	}
	a.log, err = a.out.readLog(a.ctx, a.cfg.Part, found.records[a.cfg.Part])
	if err != nil {
		return err
	}
	a.recordsAtBegin = a.log.count
	if a.recordsAtBegin == 0 || !a.cfg.Resume && !a.isSealed() {
		return nil
	}
	first := a.log.steps[0]
	if !a.isObsolete(first) {
		a.steps = append(a.steps, a.log.steps...)
		a.start = partFromSteps(a.steps)
	}
	return a.checkCompatible(&first.Plan)
}

// isObsolete reports whether r must be replaced: see Config.IsObsolete.
func (a *Attempt) isObsolete(r record) bool {
	return a.cfg.IsObsolete != nil && a.cfg.IsObsolete(r.Plan.Plan)
}

// isSealed reports whether the part can no longer be restarted. A completed part of a multi-part upload is sealed,
// because other attempts may be joining it into the output.
func (a *Attempt) isSealed() bool {
	return a.cfg.Parts > 1 && isDone(a.log.steps) && !a.isObsolete(a.log.steps[0])
}

// Dir returns an empty local directory in which to write tables for Add. Close removes it. If the process is killed,
// the next Begin on the same machine removes it.
func (a *Attempt) Dir() string { return slashpath.Join(a.temp.Name, "tables") }

// Part returns the progress of the part at the time of Begin. Add appends rows after that point.
func (a *Attempt) Part() Part { return a.start }

// closeTimeout limits how long Close tries to remove objects.
const closeTimeout = 20 * time.Second

// Close waits for a running Add and removes the local directory. Recorded shards are kept for the next
// attempt. If there are none, and no other attempt has begun, Close leaves no objects behind.
func (a *Attempt) Close() error { return a.close(false) }

// Abort is like Close, for a caller that will not resume. If the output is unfinished and contains no objects from
// other attempts, Abort also removes the recorded shards.
func (a *Attempt) Abort() error { return a.close(true) }

func (a *Attempt) close(abort bool) error {
	if a.temp == nil {
		return nil
	}
	_ = a.wait() // Done reports this error
	a.err = fmt.Errorf("%s: the upload has already been closed", a.out)
	err := a.temp.Remove()
	a.temp = nil
	ctx, cancel := context.WithTimeout(context.WithoutCancel(a.ctx), closeTimeout)
	defer cancel()
	defer source.Release(ctx)
	return errors.Join(err, a.cleanUpOnClose(ctx, abort))
}
