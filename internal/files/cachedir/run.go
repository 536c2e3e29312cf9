package cachedir

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

// runKind is the name prefix of the entries that store the ID of a run.
const runKind = "run"

// JoinRun returns an ID that is the same for all callers that use the dataset at the absolute path source at the same
// time. Once all of them have called leave or have exited, the next caller gets a new ID, and removes the entries that
// were cached for source. cache and limit are shards.Options.Cache and CacheSize.
//
// If the ID cannot be stored, it is not shared. Whatever else uses the cache reports why.
func JoinRun(cache string, limit int64, source string) (id string, leave func()) {
	run := struct{ ID string }{rand.Text()}
	root, err := Root(cache)
	if err != nil {
		return run.ID, func() {}
	}
	sum := sha256.Sum256([]byte(source))
	dir := slashpath.Join(root, fmt.Sprintf("%s-%x", runKind, sum[:8]))
	probe, err := OpenAccount(dir+"-probe", limit) // an account for dir itself would mark it as in use
	if err != nil {
		return run.ID, func() {}
	}
	defer probe.Close()
	earlier, _ := Describe(root) // entries that are overlooked are evicted eventually
	file := slashpath.Join(dir, metadataName)
	isNew := false
	probe.update(func(l *ledger) {
		if isNew = !l.inUse(dir); isNew {
			err = errors.Join(Record(dir, "current readers of "+source, "", nil), WriteJSON(file, run))
		}
	})
	if err != nil {
		return run.ID, func() {}
	}
	account, err := OpenAccount(dir, limit)
	if err != nil {
		return run.ID, func() {}
	}
	_ = ReadJSON(file, &run) // another process may have started the run before the account was open
	for _, e := range earlier {
		if isNew && e.Source == source {
			probe.Retire(e.Dir)
		}
	}
	return run.ID, account.Close
}
