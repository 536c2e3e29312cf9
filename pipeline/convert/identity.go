package convert

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"

	"github.com/shardfeed/shardfeed/internal/engine/filesum"
	"github.com/shardfeed/shardfeed/internal/files/job"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
)

// identity describes the input and options of a conversion, on which all of its parts (processes) must agree.
// The first part stores its identity, and later parts compare theirs with it. The stored identity is called the
// job's "plan" until the output is complete, and its "receipt" afterwards.
type identity struct {
	Options string `json:"options"` // the options that affect reading and the row order
	Files   string `json:"files"`   // a hash of the source files: names, and contents (local) or versions (remote)
	Layout  string `json:"layout"`  // a hash of the columns, the shards and some rows

	// Computing Files reads all local files. Stamp and Listing are cheap hashes that often make that unnecessary.

	// Stamp changes if a local file is written or replaced, and differs between copies of a file. If a part has the
	// same Stamp as the first part, it has the very same files, and reuses the first part's Files.
	Stamp string `json:"stamp"`
	// Listing covers the files' names and sizes, and the versions of remote files. If it differs, so do the files.
	Listing string `json:"listing"`
	// Typed reports whether the shards preserve the Arrow types of the source. The first part decides that for all.
	Typed bool `json:"typed,omitempty"`
	// HiddenKeys is always true. If it is missing although Typed is set, the shards follow type rules that no longer
	// exist, so the conversion cannot continue.
	HiddenKeys bool `json:"hidden_keys,omitempty"`
}

// computeIdentity returns the values that identify the conversion's input and options, which must match across all
// participating processes. It hashes the contents of local files only when necessary.
func (c *conversion) computeIdentity(ctx context.Context, opts Options) (id identity, err error) {
	canReadArrowTypes := c.reader != nil
	id = identity{Typed: canReadArrowTypes, HiddenKeys: true}
	isOnlyPart := c.job.Parts == 1
	if isOnlyPart && !upload.IsURL(c.job.Out) { // no other process takes part
		id.Layout = c.layout.hash
		return id, nil
	}
	origin := c.table.Origin()
	id.Options = origin.Options
	if opts.Shuffle || len(opts.Split) > 0 {
		id.Options += fmt.Sprintf(" Shuffle=%t Split=%v Seed=%d", opts.Shuffle, opts.Split, opts.Seed)
	}
	id.Layout = filesum.Hash(c.layout.hash, c.table.Categories()) // parts must also agree on the names of categories
	id.Listing = filesum.HashListing(origin.Files)
	id.Stamp, err = origin.Stamp()
	if err != nil || isOnlyPart {
		return id, err
	}

	// Several parts must also agree on the contents of the files (id.Files).
	first, sumsDir, err := c.loadIdentity(ctx)
	if err != nil {
		return id, err
	}
	if isLaterPart := first != (identity{}); isLaterPart {
		// Write the same format as the first part.
		id.Typed = id.Typed && first.Typed
		if first.Listing != id.Listing {
			// The files differ, so do not hash them. checkMatches will report the empty id.Files as a mismatch.
			return id, nil
		}
		if first.Stamp == id.Stamp { // the very same files, unchanged
			id.Files = first.Files
			return id, nil
		}
	}
	contents, err := filesum.HashContents(ctx, origin.Files, sumsDir, c.job.Part, c.job.Parts)
	id.Files = filesum.Hash(id.Listing, contents)
	return id, err
}

// loadIdentity returns the description of the input and options saved by the first process to start this conversion,
// or the zero value if there is none. checksumDir is the directory in which the processes share file checksums, or
// "".
func (c *conversion) loadIdentity(ctx context.Context) (stored identity, checksumDir string, err error) {
	target := c.job.Target()
	status, err := target.Status(ctx)
	if err != nil {
		return stored, "", err
	}
	if status.Receipt != nil { // the output is complete, and its receipt is the identity
		stored, err = parseIdentity(status.Receipt, c.job.Out)
		return stored, "", err
	}
	dir := target.Name()
	if !upload.IsURL(dir) {
		checksumDir = slashpath.Join(dir, ".sums")
	}
	if status.Plan != nil { // a part has started
		stored, err = parseIdentity(status.Plan, dir)
	}
	if err == nil && stored.Typed && !stored.HiddenKeys {
		err = fmt.Errorf("%s contains an unfinished conversion from an earlier version of shardfeed; "+
			"finish the conversion with that version, or remove that path and run all parts again", dir)
	}
	return stored, checksumDir, err
}

// parseIdentity decodes the JSON that identifies a conversion's input and options. dir is the output directory, for
// error messages.
func parseIdentity(data []byte, dir string) (id identity, err error) {
	if len(data) > 0 && !json.Valid(data) { // earlier releases did not store JSON here
		return id, fmt.Errorf("output %s already exists, but was written by an earlier version of shardfeed, "+
			"so its source and options cannot be checked; use it as it is, or specify a different directory", dir)
	}
	if json.Unmarshal(data, &id) != nil || id.Layout == "" {
		return id, fmt.Errorf("directory %s contains data that was not written by convert; specify a different output", dir)
	}
	return id, nil
}

// checkMatches returns an error unless id describes the same input and options as savedJSON, which another process or
// an earlier run wrote to dir.
func (id identity) checkMatches(savedJSON []byte, dir string) error {
	first, err := parseIdentity(savedJSON, dir)
	if err != nil {
		return err
	}
	const labelForNoValue = "empty"
	changes := id.fingerprint().Changes(first.fingerprint(), labelForNoValue)
	if changes == nil {
		return nil
	}
	return fmt.Errorf("directory %s contains output from a different conversion: %s; "+
		"run all parts with the same source and options, or %s", dir, changes[0], job.RestartAdvice(dir))
}

// fingerprint returns the fields of id that must match across processes, each labeled with a description for error
// messages.
func (id identity) fingerprint() job.Fingerprint {
	return job.Fingerprint{
		Plan:   map[string]string{"the list of options": id.Options, "the setting that preserves Arrow types": strconv.FormatBool(id.Typed)},
		Checks: map[string]string{"one of the source files": id.Files, "the data, the shard size or the number of parts": id.Layout},
	}
}
