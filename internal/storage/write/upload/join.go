package upload

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/storage/columns/classfile"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// commit is a write-ahead record of the files that Join is about to write. It lets another attempt finish writing
// them after a crash, and distinguish them from unrelated objects. Files maps each name to its content. First names
// the manifest that is written first; the commit that creates it wins.
type commit struct {
	Token string            `json:"token"`
	Plan  json.RawMessage   `json:"plan,omitempty"`
	First string            `json:"first"`
	Files map[string][]byte `json:"files"`
}

// firstManifest returns the manifest path of the table whose name sorts first. The output is finished once this
// object exists.
func (a *Attempt) firstManifest() string { return path.Join(slices.Min(a.cfg.Tables), manifest.Name) }

func isManifest(name string) bool { return path.Base(name) == manifest.Name }

func (o output) readCommits(ctx context.Context, found *listing) ([]*commit, error) {
	commits := make([]*commit, len(found.commits))
	err := parallel.For(ctx, len(commits), 4, func(ctx context.Context, i int) error {
		commits[i] = new(commit)
		err := o.getJSON(ctx, commitName(found.commits[i]), commits[i])
		if errors.Is(err, fs.ErrNotExist) { // Clean has removed it
			return nil
		}
		return err
	})
	return commits, err
}

// loadCommits lists and reads all commit objects stored under the output prefix.
func (o output) loadCommits(ctx context.Context) ([]*commit, error) {
	found, err := o.list(ctx, manifest.UploadDir+"commit-")
	if err != nil {
		return nil, err
	}
	return o.readCommits(ctx, found)
}

// Join finishes the output with the result of Parts. It writes the hidden files, whose names begin
// with a dot, and then the stored lengths and index.json of each table. It also succeeds if another
// attempt finishes first with the same rows; see [Attempt.Finished].
// If no part has a shard, Join removes the records and fails.
func (a *Attempt) Join(parts []Part, hidden map[string][]byte) error {
	if err := a.wait(); err != nil {
		return err
	}
	if len(parts) != a.cfg.Parts || slices.ContainsFunc(parts, func(p Part) bool { return !p.Done }) {
		return fmt.Errorf("cannot finish the upload to %s: at least one of its %d parts is incomplete", a.out, a.cfg.Parts)
	}
	var shards []*storedShard
	for _, p := range parts {
		for _, s := range p.Shards {
			shards = append(shards, s.stored)
		}
	}
	if len(shards) == 0 {
		return errors.Join(fmt.Errorf("%s: there is nothing to write because no shards were uploaded", a.out), a.removeEmptyOutput())
	}
	c, failure := a.newCommit(shards, hidden)
	if failure != nil && !errors.Is(failure, fs.ErrNotExist) { // an attempt that has finished may have removed a class file
		return failure
	}
	a.joinedShards = shards
	if failure == nil {
		failure = a.commit(c, shards)
	}
	finished, err := a.Finished()
	isConflict := errors.Is(err, fs.ErrExist) || errors.Is(err, ErrOvertaken)
	isCommitUnconfirmed := err != nil && failure == nil
	if finished || isConflict || isCommitUnconfirmed {
		return err
	}
	if failure == nil {
		return fmt.Errorf("object %s was removed during the upload", a.out.url(c.First))
	}
	return failure
}

func (a *Attempt) newCommit(shards []*storedShard, hidden map[string][]byte) (*commit, error) {
	c := &commit{Token: a.token, Plan: a.cfg.Plan, First: a.firstManifest(), Files: map[string][]byte{}}
	for name, content := range hidden {
		isHiddenName := strings.HasPrefix(name, ".") && fs.ValidPath(name) && !strings.Contains(name, "/")
		if !isHiddenName || name == histogram.FileName || name == classfile.Name || len(content) == 0 {
			return nil, fmt.Errorf("%s: cannot upload hidden file %q: it must not be empty, "+
				"and its name must start with a dot, contain no slashes, and differ from %q and %q", a.out, name, histogram.FileName, classfile.Name)
		}
		c.Files[name] = content
	}
	for _, table := range a.cfg.Tables {
		var index manifest.Manifest
		var lengths []histogram.Shard
		first := ""
		for _, s := range shards {
			if s.Table != table {
				continue
			}
			if first == "" {
				first = a.out.url(s.path())
				index.Version, index.Schema = s.Version, s.Schema
			}
			if err := schema.CheckSameFields(first, index.Schema, a.out.url(s.path()), s.Schema); err != nil {
				return nil, err
			}
			index.Shards = append(index.Shards, s.Shard)
			lengths = append(lengths, histogram.Shard{Rows: s.Rows, Sum: s.CRC32C, Columns: s.Lengths})
		}
		if first == "" {
			return nil, fmt.Errorf("cannot finish table %s because no shard was uploaded for it; "+
				"if the table has no rows, upload one empty shard", a.out.url(table))
		}
		text, err := index.Encode()
		if err != nil {
			return nil, err
		}
		c.Files[path.Join(table, manifest.Name)] = text
		if text := histogram.Format(lengths); text != nil {
			c.Files[path.Join(table, histogram.FileName)] = text
		}
		if text, err := a.mergeClassFiles(table, shards); err != nil {
			return nil, err
		} else if text != nil {
			c.Files[path.Join(table, classfile.Name)] = text
		}
	}
	for _, s := range shards {
		if !slices.Contains(a.cfg.Tables, s.Table) {
			return nil, fmt.Errorf("%s: %w: the earlier write includes table %q, but the current write does not; "+
				"use the same options as before, or delete all objects under the output prefix to start again",
				a.out, errUnfinished, s.Table)
		}
	}
	return c, nil
}

// commit stores c, writes its files other than manifests, and then creates the manifest c.First, which finishes the
// output. checkFinished writes any remaining manifests.
func (a *Attempt) commit(c *commit, shards []*storedShard) error {
	if err := a.out.createJSON(a.ctx, commitName(a.token), c); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	found, err := a.out.list(a.ctx, "")
	if err != nil {
		return err
	}
	if err := a.checkCommit(c, shards, found); err != nil {
		return err
	}
	a.committing = true
	for _, name := range c.names() {
		if !isManifest(name) {
			if err := a.putFile(name, c.Files[name], false); err != nil {
				return err
			}
		}
	}
	return a.out.create(a.ctx, c.First, c.Files[c.First])
}

// names returns the names of the commit's files in write order, with the manifests last.
func (c *commit) names() []string {
	var others, indexes []string
	for _, name := range slices.Sorted(maps.Keys(c.Files)) {
		if isManifest(name) {
			indexes = append(indexes, name)
		} else {
			others = append(others, name)
		}
	}
	return append(others, indexes...)
}

// checkCommit returns an error if c conflicts with existing objects or another commit, or if any of shards is
// missing. It must run after c is stored, so that when two attempts commit concurrently, at least one detects the
// conflict.
func (a *Attempt) checkCommit(c *commit, shards []*storedShard, found *listing) error {
	if !found.attempts[a.token] {
		return a.overtakenError()
	}
	existing := map[string][]byte{}
	for name := range c.Files {
		if !found.has(name) {
			continue
		}
		if isManifest(name) {
			return a.out.unrelatedObjectError(name)
		}
		content, err := a.out.get(a.ctx, name)
		if err != nil {
			return err
		}
		existing[name] = content
	}
	for _, s := range shards {
		if found.files[s.path()].Size != s.Bytes {
			return a.out.corruptError(s.path(), errors.New("the uploaded shard was removed or replaced"))
		}
	}
	commits, err := a.out.loadCommits(a.ctx)
	if err != nil {
		return err
	}
	for name, content := range existing {
		if !anyCommitContains(commits, name, content) {
			return a.out.unrelatedObjectError(name)
		}
	}
	for _, other := range commits {
		if other.First != "" && other.First != c.First {
			return fmt.Errorf("%s: %w: the earlier write was started with different splits; finish that write, or "+
				"delete all objects under the output prefix to start again",
				a.out, errUnfinished)
		}
	}
	return nil
}

// putFile creates the object name with the given content. If another commit has already written different content
// there, the object is overwritten only if replace is set. An unrelated object with that name is an error.
func (a *Attempt) putFile(name string, content []byte, replace bool) error {
	err := a.out.create(a.ctx, name, content)
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	old, file, err := source.Get(a.ctx, a.out.url(name))
	if err != nil || bytes.Equal(old, content) {
		return err
	}
	commits, err := a.out.loadCommits(a.ctx)
	if err != nil {
		return err
	}
	if !anyCommitContains(commits, name, old) {
		if now, err := a.out.get(a.ctx, name); err != nil || bytes.Equal(now, content) { // another attempt has replaced it
			return err
		}
		return a.out.unrelatedObjectError(name)
	}
	if !replace {
		return nil
	}
	err = source.Replace(a.ctx, file, newSectionReader(content))
	if err != nil {
		if now, _ := a.out.get(a.ctx, name); bytes.Equal(now, content) {
			return nil
		}
	}
	return err
}

// anyCommitContains reports whether any of commits includes a file with the given name and content.
func anyCommitContains(commits []*commit, name string, content []byte) bool {
	return len(content) > 0 && slices.ContainsFunc(commits, func(c *commit) bool { return bytes.Equal(c.Files[name], content) })
}

// Finished reports whether any attempt has finished the output. If that attempt was killed after writing its first
// index.json, Finished writes the remaining files. To check whether it used the same plan, store a hidden file with
// Join and read it with [ReadFile].
//
// If there is an index.json that no attempt wrote, the error wraps fs.ErrExist. If this attempt has completed the
// only part, but the output contains different rows, the error wraps [ErrOvertaken].
func (a *Attempt) Finished() (bool, error) {
	_ = a.wait() // Add may have failed only because the output is finished
	if err := a.checkFinished(); err != nil || !a.finished {
		return false, err
	}
	w := a.winner
	same := w != nil && (w.Token == a.token || w.Plan != nil && bytes.Equal(w.Plan, a.cfg.Plan))
	if a.cfg.Temporary && !same {
		return false, a.out.alreadyExistsError()
	}
	err := a.checkSameShards()
	return err == nil, err
}

// checkSameShards returns an error if the shards in the finished output differ from those that this attempt recorded.
// That can happen only in a single-part upload, where another attempt may restart the part even after it is done.
func (a *Attempt) checkSameShards() error {
	isWinner := a.winner != nil && a.winner.Token == a.token
	if a.cfg.Parts > 1 || !isDone(a.steps) || isWinner {
		return nil
	}
	shards := a.joinedShards // these reflect any calls to Rewrite
	if shards == nil {
		for _, s := range partFromSteps(a.steps).Shards {
			shards = append(shards, s.stored)
		}
	}
	for _, table := range a.cfg.Tables {
		name := path.Join(table, manifest.Name)
		text, err := a.out.get(a.ctx, name)
		if errors.Is(err, fs.ErrNotExist) { // the winning attempt wrote different tables
			return a.overtakenError()
		}
		if err != nil {
			return err
		}
		index, err := manifest.Parse(name, text)
		if err != nil {
			return a.out.unrelatedObjectError(name)
		}
		var recorded []manifest.Shard
		for _, s := range shards {
			if s.Table == table {
				recorded = append(recorded, s.Shard)
			}
		}
		if !slices.EqualFunc(recorded, index.Shards, sameContent) {
			return a.overtakenError()
		}
	}
	return nil
}

// checkFinished checks whether any attempt has finished the output by creating its first manifest. If so, it writes
// the remaining files of the winning commit, and sets a.finished and a.winner.
func (a *Attempt) checkFinished() error {
	if a.finished {
		return nil
	}
	first := a.firstManifest()
	text, err := a.out.get(a.ctx, first)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	commits, err := a.out.loadCommits(a.ctx)
	if err != nil {
		return err
	}
	var winner *commit
	for _, c := range commits {
		matchesManifest := c.First == first && bytes.Equal(c.Files[first], text)
		if matchesManifest && (winner == nil || c.Token == a.token) {
			winner = c
		}
	}
	if winner == nil { // Clean removes a commit only after all its files are written
		err = a.checkUploadedManifest(first, text)
	} else {
		err = a.completeCommit(winner, commits)
	}
	if err != nil {
		return err
	}
	a.finished, a.winner = true, winner
	return nil
}

// checkUploadedManifest returns an error unless text, the content of the object name, is the manifest of a finished
// upload.
func (a *Attempt) checkUploadedManifest(name string, text []byte) error {
	index, err := manifest.Parse(name, text)
	if err != nil || len(index.Shards) == 0 || manifest.ParseToken(index.Shards[0].Name) == "" {
		return a.out.unrelatedObjectError(name)
	}
	_, err = source.Sibling(a.ctx, source.File{Name: a.out.url(name)}, index.Shards[0].Name)
	if errors.Is(err, fs.ErrNotExist) {
		return a.out.unrelatedObjectError(name)
	}
	return err
}

// completeCommit writes the remaining files of the winning commit, and removes files that belong only to the losing
// commits.
func (a *Attempt) completeCommit(winner *commit, commits []*commit) error {
	if err := a.out.removeCommitFiles(a.ctx, commits, winner.Files); err != nil {
		return err
	}
	for _, name := range winner.names() {
		// A lone commit wrote its other files before the first manifest.
		written := name == winner.First || !isManifest(name) && len(commits) == 1
		if written {
			continue
		}
		if err := a.putFile(name, winner.Files[name], !isManifest(name)); err != nil {
			return err
		}
	}
	return nil
}
