package discover

// This file caches the search over the members of zip archives, which takes much longer than opening their cached rows.

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// minCachedArchiveBytes is the total size below which archives have too few members to be worth a cache entry.
const minCachedArchiveBytes = 256 << 10

var errNotCacheable = errors.New("the search has met an error or a doubt")

// A memberSelection is the cached result of searchMembers. Its fields are exported for the encoding.
type memberSelection struct {
	NeedsMoreArchives bool // if set, the result is under a key that also covers the next kind of archives
	Members           []format.MemberRange
	Classes, Others   []string // Others is Found.OtherSamples
	Unread            []string
	Notes             []note.Note
}

// selectMembers sets d.Members and d.Classes for the zip archives in d.Files. splits contains the splits of the archives
// themselves. unknownSplit is the error for Options.Split if it is none of them, and can only be inside the archives.
func (s *search) selectMembers(ctx context.Context, d *Found, splits splitFiles, unknownSplit error) error {
	others := s.findOtherSplits(ctx, splits)
	if s.Verifying || source.TotalSize(d.Files) < minCachedArchiveBytes {
		return s.searchMembers(ctx, d, splits, others, unknownSplit)
	}
	var fresh *memberSelection
	var searchErr error
	numFailures, numDoubts := s.failures.count(), len(s.doubts)
	searchOnce := sync.OnceFunc(func() {
		fresh = &memberSelection{}
		s.recordMessages(fresh)
		searchErr = s.searchMembers(ctx, d, splits, others, unknownSplit)
		fresh.Members, fresh.Classes, fresh.Others = d.Members, d.Classes, d.OtherSamples
	})
	defer func(o Options) { s.Unread, s.Notes = o.Unread, o.Notes }(s.Options)

	files := slices.Clone(d.Files)
	key := fmt.Sprintf("members and notes %d %d %q %q %t %t %t %q", folder.Zips.Version, folder.Zips.ChecksVersion,
		s.path, s.Split, s.Streaming, unknownSplit == nil, s.isDir, describeSplits(splits))
	for numKinds := 0; ; numKinds++ {
		encoded, err := source.CachedForFiles(ctx, key, files, func() ([]byte, error) { // without an entry, searchErr decides
			if searchOnce(); searchErr != nil || ctx.Err() != nil || s.failures.count() > numFailures || len(s.doubts) > numDoubts {
				return nil, errNotCacheable
			}
			entry := fresh
			if others.numUsed > numKinds {
				entry = &memberSelection{NeedsMoreArchives: true}
			}
			var encoded bytes.Buffer
			err := gob.NewEncoder(&encoded).Encode(entry)
			return encoded.Bytes(), err
		})
		var cached memberSelection
		if err != nil || gob.NewDecoder(bytes.NewReader(encoded)).Decode(&cached) != nil {
			break
		} else if !cached.NeedsMoreArchives && fresh == nil {
			s.replay(cached, d)
			return nil
		} else if !cached.NeedsMoreArchives || numKinds == numArchiveKinds {
			break
		}
		more, err := others.list(numKinds)
		if err != nil {
			break
		}
		key += fmt.Sprintf("%q", describeSplits(more))
		files = append(files, format.FilterByName(more.concat(more.names()), folder.Zips.HasSuffix)...)
	}
	searchOnce()
	return searchErr
}

// describeSplits returns the name of each split, followed by those of its zip archives.
func describeSplits(splits splitFiles) (description [][]string) {
	for _, name := range splits.names() {
		description = append(description, append([]string{name}, namesOf(format.FilterByName(splits[name], folder.Zips.HasSuffix))...))
	}
	return description
}

// recordMessages makes s.Unread and s.Notes also add their messages to selection.
func (s *search) recordMessages(selection *memberSelection) {
	unread, notes := s.Unread, s.Notes
	s.Unread = func(name string) {
		selection.Unread = append(selection.Unread, name)
		unread(name)
	}
	var mu sync.Mutex
	s.Notes = notes.Redirect(func(n note.Note) {
		notes.Add(n)
		mu.Lock()
		defer mu.Unlock()
		selection.Notes = append(selection.Notes, n)
	})
}

// replay has the same effects as the search that has produced selection.
func (s *search) replay(selection memberSelection, d *Found) {
	if d.OtherSamples = selection.Others; selection.Members != nil {
		d.Members, d.Classes = selection.Members, append([]string{}, selection.Classes...) // gob decodes an empty slice as nil
	}
	for _, name := range selection.Unread {
		s.Unread(name)
	}
	s.Notes.Add(selection.Notes...)
}
