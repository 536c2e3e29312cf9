package convert

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/shardfeed/shardfeed/internal/job"
	"github.com/shardfeed/shardfeed/shards/upload"
)

// uploadConfig returns the configuration of a conversion to an object store, without its plan.
// One process keeps nothing after an error, as for a directory. One of several resumes.
func uploadConfig(opts Options) upload.Config {
	cfg := upload.Config{Part: opts.Part, Parts: max(1, opts.Parts), Resume: opts.Parts > 1, Temporary: opts.Parts <= 1}
	if len(opts.Split) > 0 {
		cfg.Tables = append(slices.Sorted(maps.Keys(opts.Split)), "train")
	}
	return cfg
}

// checkURL is Check for an object store.
func checkURL(ctx context.Context, url string, opts Options) error {
	cfg := uploadConfig(opts)
	finished, err := upload.Check(ctx, url, cfg)
	if err != nil || !finished || cfg.Temporary {
		return err
	}
	_, err = finishedIdentity(ctx, url) // other processes may have finished this conversion
	return err
}

// finishedIdentity returns the plan of a finished output.
func finishedIdentity(ctx context.Context, url string) (id identity, err error) {
	text, err := upload.ReadFile(ctx, url, planName)
	if errors.Is(err, fs.ErrNotExist) {
		return id, fmt.Errorf("%s: %w: name another prefix, or remove it", url, fs.ErrExist)
	}
	if err != nil {
		return id, err
	}
	return parseIdentity(url, text)
}

// parseIdentity parses a plan that is stored at a URL.
func parseIdentity(url string, text []byte) (id identity, err error) {
	if json.Unmarshal(text, &id) != nil || id.Layout == "" {
		return id, fmt.Errorf("%s has parts that convert didn't write: name another prefix, or remove it", url)
	}
	return id, nil
}

// uploadedIdentity returns the plan of the parts that have begun. If there are none, the error wraps
// fs.ErrNotExist.
func uploadedIdentity(ctx context.Context, url string) (id identity, err error) {
	watcher := upload.Watcher{URL: url}
	text, parts, err := watcher.Status(ctx)
	if err == nil && parts == nil {
		text, err = upload.ReadFile(ctx, url, planName)
	}
	if err != nil {
		return id, err
	}
	return parseIdentity(url, text)
}

// upload is run for an object store.
func (c *conversion) upload(ctx context.Context, cfg upload.Config) (complete bool, err error) {
	cfg.Plan, err = json.Marshal(c.plan)
	if err != nil {
		return false, err
	}
	cfg.Agree = func(stored json.RawMessage) error {
		first, err := parseIdentity(c.out, stored)
		if err != nil {
			return err
		}
		return c.plan.compare(first, c.out)
	}
	attempt, err := upload.Begin(ctx, c.out, cfg)
	if err != nil {
		return false, err
	}
	defer attempt.Close() // the next run removes what is left
	return job.Run(job.Steps{
		Finished: func() (bool, error) {
			finished, err := attempt.Finished()
			if !finished || cfg.Temporary {
				return finished, err
			}
			first, err := finishedIdentity(ctx, c.out)
			if err != nil {
				return false, err
			}
			return true, c.plan.compare(first, c.out)
		},
		Work: func() error { return c.uploadShards(ctx, attempt) },
		Join: func() (bool, error) {
			parts, err := attempt.Parts()
			if parts == nil {
				return false, err
			}
			if cfg.Temporary {
				return true, attempt.Join(parts, nil)
			}
			return true, attempt.Join(parts, map[string][]byte{planName: cfg.Plan})
		},
		Clean: attempt.Clean,
	})
}

// uploadShards writes the shards of this process that have no record yet.
func (c *conversion) uploadShards(ctx context.Context, attempt *upload.Attempt) error {
	var each []target
	for _, t := range c.targets(c.part) {
		for first := t.first; first == t.first || first < t.end; first += c.rows {
			each = append(each, target{t.split, strconv.Itoa(len(each)), first, min(first+c.rows, t.end)})
		}
	}
	each = each[min(len(each), len(attempt.Part().Shards)):]
	err := c.copy(ctx, attempt.Dir(), each, func(t target) error {
		return attempt.Add(t.split.name, filepath.Join(attempt.Dir(), t.dir), nil)
	})
	if err != nil {
		return err
	}
	return attempt.Done(nil)
}
