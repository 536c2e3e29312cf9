package upload

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
)

// Clean removes the records of all attempts, and their shards that no index.json lists. It does
// nothing unless Join or Finished has found the output finished.
func (a *Attempt) Clean() error {
	_ = a.wait() // the shard of a failed Add is removed anyway
	if !a.finished {
		return nil
	}
	if err := a.clean(a.ctx); err != nil {
		return fmt.Errorf("output %s is complete, but some temporary objects could not be removed: %w", a.out, err)
	}
	return nil
}

// clean removes unused shards and the upload's bookkeeping objects. The markers that identify the upload's objects
// are removed last, so that another attempt can finish cleaning up after a crash.
func (a *Attempt) clean(ctx context.Context) error {
	found, err := a.out.list(ctx, "")
	if err != nil {
		return err
	}
	shards := slices.DeleteFunc(found.others, func(name string) bool { return !found.isShard(name) && !a.uploadedShards[name] })
	unlisted, err := a.out.findUnlistedShards(ctx, shards)
	if err != nil {
		return err
	}
	if err := a.out.remove(ctx, append(unlisted, found.planAndRecords...)...); err != nil {
		return err
	}
	if err := a.out.removeMarkers(ctx, found); err != nil {
		return err
	}
	a.registered = false
	return nil
}

// removeMarkers removes the objects that identify which files belong to the upload: first the attempt registrations,
// then the commits.
func (o output) removeMarkers(ctx context.Context, found *listing) error {
	var attempts, commits []string
	for token := range found.attempts {
		attempts = append(attempts, attemptName(token))
	}
	for _, token := range found.commits {
		commits = append(commits, commitName(token))
	}
	if err := o.remove(ctx, attempts...); err != nil {
		return err
	}
	return o.remove(ctx, commits...)
}

// removeCommitFiles removes the files written by commits, except for manifests and the files named in keep.
func (o output) removeCommitFiles(ctx context.Context, commits []*commit, keep map[string][]byte) error {
	for _, c := range commits {
		for name := range c.Files {
			if keep[name] != nil || isManifest(name) {
				continue
			}
			content, err := o.get(ctx, name)
			if err == nil && anyCommitContains(commits, name, content) {
				err = o.remove(ctx, name)
			}
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}
	return nil
}

// Discard removes all objects that attempts have written for an unfinished output, so that it can be written
// with a different plan. It does nothing if there is an index.json. No attempt should be running.
func Discard(ctx context.Context, session *Session, url string) error {
	out, err := parseOutput(url)
	if err != nil {
		return err
	}
	ctx = session.sourceContext(ctx)
	found, err := out.list(ctx, "")
	if err != nil || slices.ContainsFunc(found.others, isManifest) {
		return err
	}
	return out.discard(ctx, found)
}

func (o output) discard(ctx context.Context, found *listing) error {
	if err := o.removeRecords(ctx, found); err != nil {
		return err
	}
	commits, err := o.readCommits(ctx, found)
	if err != nil {
		return err
	}
	if err := o.removeCommitFiles(ctx, commits, nil); err != nil {
		return err
	}
	shards := slices.DeleteFunc(found.others, func(name string) bool { return !found.isShard(name) })
	if err := o.remove(ctx, shards...); err != nil {
		return err
	}
	return o.removeMarkers(ctx, found)
}

// removeRecords removes the log records of every part, their class files, and then the plan. Each log is removed from newest to oldest,
// so that a crash leaves no gap in it.
func (o output) removeRecords(ctx context.Context, found *listing) error {
	parts := slices.Collect(maps.Keys(found.records))
	err := parallel.For(ctx, len(parts), parallel.Requests, func(ctx context.Context, i int) error {
		prefix := recordPrefix(parts[i])
		for _, name := range slices.Backward(found.planAndRecords) {
			if !strings.HasPrefix(name, prefix) {
				continue
			}
			if err := o.remove(ctx, name); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil {
		isOther := func(name string) bool { return !strings.HasPrefix(name, classesPrefix) }
		err = o.remove(ctx, slices.DeleteFunc(slices.Clone(found.planAndRecords), isOther)...)
	}
	if err != nil || !found.has(planName) {
		return err
	}
	return o.remove(ctx, planName)
}

// findUnlistedShards returns the names in shards that are not listed in their directory's manifest.
func (o output) findUnlistedShards(ctx context.Context, shards []string) (names []string, err error) {
	byDir := map[string][]string{}
	for _, name := range shards {
		byDir[path.Dir(name)] = append(byDir[path.Dir(name)], name)
	}
	for dir, shards := range byDir {
		name := path.Join(dir, manifest.Name)
		text, err := o.get(ctx, name)
		if errors.Is(err, fs.ErrNotExist) { // the shards were written by an attempt with different tables
			names = append(names, shards...)
			continue
		}
		if err != nil {
			return nil, err
		}
		index, err := manifest.Parse(name, text)
		if err != nil {
			return nil, o.unrelatedObjectError(name)
		}
		names = append(names, slices.DeleteFunc(shards, func(shard string) bool { return index.Find(shard) != nil })...)
	}
	return names, nil
}

// cleanUpOnClose removes the objects of this attempt that a later attempt cannot resume from. If abort is set and
// there are no other attempts, it also removes resumable progress. The attempt stays registered as long as any of its
// shards may exist.
func (a *Attempt) cleanUpOnClose(ctx context.Context, abort bool) error {
	switch {
	case !a.registered:
		return nil
	case a.finished:
		return a.clean(ctx)
	case a.committing: // the request that creates the manifest may still take effect
		return nil
	case a.cfg.Temporary:
		if err := a.out.remove(ctx, slices.Collect(maps.Keys(a.uploadedShards))...); err != nil || a.cancelled {
			return err
		}
		return a.out.remove(ctx, commitName(a.token), attemptName(a.token))
	}
	if abort && !a.isSealed() && !a.cancelled {
		found, err := a.out.list(ctx, "")
		if err != nil {
			return err
		}
		isOnlyAttempt := len(found.attempts) == 1 && found.attempts[a.token] && len(found.records) == min(1, found.records[a.cfg.Part])
		if isOnlyAttempt && !found.has(a.firstManifest()) {
			return a.out.discard(ctx, found)
		}
	}
	if len(a.uploadedShards) > 0 {
		return nil
	}
	if err := a.out.remove(ctx, commitName(a.token), attemptName(a.token)); err != nil {
		return err
	}
	found, err := a.out.list(ctx, manifest.UploadDir)
	if err != nil || len(found.files) != 1 || !found.has(planName) {
		return err
	}
	return a.out.remove(ctx, planName)
}

// removeEmptyOutput removes the plan and log records of an upload that produced no shards, so that the output can be
// written again.
func (a *Attempt) removeEmptyOutput() error {
	if a.cfg.Temporary {
		return nil
	}
	found, err := a.out.list(a.ctx, manifest.UploadDir)
	if err != nil {
		return err
	}
	return a.out.removeRecords(a.ctx, found)
}
