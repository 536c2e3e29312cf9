package upload

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/columns/classfile"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Add uploads the next shard of one of Config.Tables, and records it with an optional note. dir must contain a table
// with exactly one shard, written with shards.Create. Add removes dir.
//
// The upload runs in the background while the caller writes the next shard. Add first waits for the previous upload
// and returns its error, if any. If another attempt has already recorded the same bytes, both attempts continue, and
// the earlier note is kept. If the bytes differ, one of the attempts fails with [ErrOvertaken].
func (a *Attempt) Add(table, dir string, note json.RawMessage) error {
	if err := a.wait(); err != nil {
		return err
	}
	if !slices.Contains(a.cfg.Tables, table) {
		return fmt.Errorf("%s: table %q is not one of the tables configured for this upload", a.out, table)
	}
	shard, file, err := readTable(table, dir)
	if err != nil {
		return err
	}
	r, err := a.newRecord(shard, note)
	if err != nil {
		return err
	}
	result := make(chan error, 1)
	a.pendingAdd = result
	go func() {
		err := a.appendRecord(r, file)
		result <- cmp.Or(err, os.RemoveAll(dir))
	}()
	return nil
}

// Done waits for Add, and records that the part is complete. The note may be nil. If the part is
// done already, Done does nothing.
func (a *Attempt) Done(note json.RawMessage) error {
	if err := a.wait(); err != nil || isDone(a.steps) {
		return err
	}
	r, err := a.newRecord(nil, note)
	if err != nil {
		return err
	}
	a.err = a.appendRecord(r, "")
	return a.err
}

// wait waits for the background upload started by Add, if any, and returns the attempt's first error.
func (a *Attempt) wait() error {
	if a.pendingAdd != nil {
		a.err = <-a.pendingAdd
		a.pendingAdd = nil
	}
	return a.err
}

// readTable reads the single-shard table in dir, and returns the shard's metadata and local file path. table is the
// name of the destination table.
func readTable(table, dir string) (shard *storedShard, file string, err error) {
	index, err := manifest.Read(dir)
	if err != nil {
		return nil, "", err
	}
	if len(index.Shards) != 1 {
		return nil, "", fmt.Errorf("cannot upload table %s: it has %d shards, but must have exactly one; "+
			"write it with RowsPerShard: math.MaxInt", dir, len(index.Shards))
	}
	shard = &storedShard{Table: table, Shard: index.Shards[0], Schema: index.Schema}
	if index.Version != manifest.VersionPlain {
		shard.Version = index.Version
	}
	if shard.classFile, err = classfile.Read(dir); err != nil {
		return nil, "", err
	} else if shard.classFile != nil {
		shard.Classes = classfile.Digest(shard.classFile)
	}
	lengths, err := histogram.Read(dir, 1)
	if lengths != nil {
		shard.Lengths = lengths[0].Columns
	}
	return shard, slashpath.Join(dir, shard.Name), err
}

func (s *storedShard) path() string { return path.Join(s.Table, s.Name) }

// newRecord builds the log record that appends shard to the part, and assigns the shard its object name. If shard is
// nil, the record marks the part as done.
func (a *Attempt) newRecord(shard *storedShard, note json.RawMessage) (r record, err error) {
	r = record{Token: a.token, Step: len(a.steps), Plan: a.plan(), Shard: shard}
	switch {
	case a.finished:
		return r, a.overtakenError()
	case isDone(a.steps):
		return r, fmt.Errorf("%s: cannot add a shard because part %d is already complete", a.out, a.cfg.Part)
	case r.Step >= manifest.MaxPartShards && shard != nil:
		return r, fmt.Errorf("%s: a part can have at most %d shards; write larger shards", a.out, manifest.MaxPartShards)
	case r.Step > 0:
		r.Rows = a.steps[r.Step-1].Rows
	}
	if shard != nil {
		shard.Name = manifest.UploadName(a.cfg.Part, r.Step, a.token)
		r.Rows += shard.Rows
	}
	r.Note, err = normalizeJSON(note)
	if err != nil {
		return r, fmt.Errorf("%s: the upload's progress metadata is not valid JSON: %w", a.out, err)
	}
	return r, nil
}

func (a *Attempt) overtakenError() error {
	if a.cfg.Temporary {
		return fmt.Errorf("cannot write to %s: %w: %w", a.out, errExists, ErrOvertaken)
	}
	return fmt.Errorf("%s: cannot continue uploading part %d because the output was modified or removed: %w; "+
		"if the output is still incomplete after the other processes finish, retry the write", a.out, a.cfg.Part, ErrOvertaken)
}

// appendRecord uploads r's shard, if any, from the local file and appends r to the part's log. If another attempt has
// already logged an equivalent record, that record is adopted instead. Whenever another attempt appends first,
// appendRecord checks r against the updated log and retries.
func (a *Attempt) appendRecord(r record, file string) error {
	uploaded := false
	for {
		adopted, err := a.compareWithLog(r)
		if adopted || err != nil {
			if uploaded {
				a.removeUnusedShard(r.Shard.path())
			}
			return err
		}
		if r.Shard != nil && !uploaded {
			if err := a.upload(r.Shard, file); err != nil {
				return err
			}
			uploaded = true
		}
		if a.cfg.Temporary {
			a.steps = append(a.steps, r)
			return nil
		}
		if err := a.checkRegistered(); err != nil {
			if uploaded {
				a.removeUnusedShard(r.Shard.path())
			}
			return err
		}
		r.After = a.log.lastToken
		name := recordName(a.cfg.Part, a.log.count)
		winner := r
		err = a.out.createJSON(a.ctx, name, r)
		if errors.Is(err, fs.ErrExist) {
			winner = record{}
			err = a.out.getJSON(a.ctx, name, &winner)
		}
		if err != nil {
			return err
		}
		if err := a.log.apply(winner); err != nil {
			return a.out.corruptError(name, err)
		}
		if winner.Token == a.token {
			a.steps = append(a.steps, a.log.steps[r.Step])
			return nil
		}
	}
}

// compareWithLog checks r against the log records read so far. If the log already has an equivalent record at r.Step,
// the attempt adopts it and adopted is true. If r may be appended, either as a new step or to replace a step recorded
// before Begin, adopted is false. Otherwise the error wraps ErrOvertaken.
func (a *Attempt) compareWithLog(r record) (adopted bool, err error) {
	steps := a.log.steps
	switch {
	case a.cfg.Temporary:
		return false, nil
	case len(steps) < r.Step || r.Step > 0 && steps[r.Step-1].number != a.steps[r.Step-1].number:
		// Another attempt restarted the part and replaced this attempt's last step. Continuing would mix their rows.
		return false, a.overtakenError()
	case len(steps) == r.Step || a.isObsolete(steps[r.Step]):
		return false, nil
	}
	other := steps[r.Step]
	final := other.number >= a.recordsAtBegin || a.isSealed() // whether other can't be replaced
	if r.isEquivalent(other) && (final || bytes.Equal(r.Note, other.Note)) {
		a.steps = append(a.steps, other)
		return true, nil
	}
	if final {
		return false, a.overtakenError()
	}
	return false, nil
}

// checkRegistered returns an error if this attempt's registration object no longer exists, which means that another
// attempt has cleaned up or the output was deleted.
func (a *Attempt) checkRegistered() error {
	_, err := a.out.get(a.ctx, attemptName(a.token))
	if errors.Is(err, fs.ErrNotExist) {
		return a.overtakenError()
	}
	return err
}

// upload copies the local file to the object store as the shard s.
func (a *Attempt) upload(s *storedShard, file string) error {
	if err := a.storeClassFile(s); err != nil {
		return err
	}
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	a.uploadedShards[s.path()] = true // the object may be created even if the request returns an error
	err = source.Create(a.ctx, a.out.url(s.path()), io.NewSectionReader(f, 0, s.Bytes))
	if errors.Is(err, fs.ErrExist) {
		delete(a.uploadedShards, s.path())
		return a.out.unrelatedObjectError(s.path())
	}
	a.cancelled = err != nil && a.ctx.Err() != nil
	return err
}

// removeUnusedShard deletes a shard that this attempt uploaded but did not record in the log. Errors are ignored,
// because Clean removes any leftovers.
func (a *Attempt) removeUnusedShard(name string) {
	if a.out.remove(a.ctx, name) == nil {
		delete(a.uploadedShards, name)
	}
}

// Rewrite replaces a shard returned by Parts, for example to widen its columns. This affects only this attempt's Join.
// It downloads the shard as a table into the directory from. write must create a single-shard table in the directory to.
func (a *Attempt) Rewrite(s *Shard, write func(from, to string) error) error {
	if err := a.wait(); err != nil {
		return err
	}
	dir := slashpath.Join(a.temp.Name, "rewrite")
	defer os.RemoveAll(dir)
	from, to := slashpath.Join(dir, "from"), slashpath.Join(dir, "to")
	if err := a.download(s.stored, from); err != nil {
		if a.checkFinished() == nil && a.finished { // Clean has removed the shard
			return a.overtakenError()
		}
		return err
	}
	if err := write(from, to); err != nil {
		return err
	}
	shard, file, err := readTable(s.stored.Table, to)
	if err != nil {
		return err
	}
	shard.Name = manifest.CopyName(s.stored.Name, a.token)
	if err := a.upload(shard, file); err != nil {
		return err
	}
	s.Rows, s.stored = shard.Rows, shard
	return nil
}

// download copies the shard s into dir, verifies its checksum, and writes a manifest so that dir can be opened as a
// table.
func (a *Attempt) download(s *storedShard, dir string) error {
	remote, err := source.Sibling(a.ctx, source.File{Name: a.out.url(s.path())}, s.Name)
	if err != nil {
		return err
	}
	in, err := source.OpenSequential(a.ctx, remote)
	if err != nil {
		return err
	}
	defer in.Close()
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return err
	}
	f, err := os.Create(slashpath.Join(dir, s.Name))
	if err != nil {
		return err
	}
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	_, err = io.Copy(io.MultiWriter(f, sum), in)
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	if manifest.FormatChecksum(sum.Sum32()) != s.CRC32C {
		return a.out.corruptError(s.path(), errors.New("checksum mismatch"))
	}
	index := manifest.Manifest{Version: s.Version, Schema: s.Schema, Shards: []manifest.Shard{s.Shard}}
	return index.Write(dir, false)
}
