//go:build linux

package main

import (
	"encoding/binary"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

const headerlessFiles = 200

// withoutBraces makes subtest names from patterns. Braces would appear in t.TempDir, and be expanded with the path.
var withoutBraces = strings.NewReplacer("{", "", "}", "")

// writeHeaderlessTokens returns a new directory of token files named 000 to 199, each with 64 tokens of type uint16.
func writeHeaderlessTokens(t *testing.T, extension string) string {
	folder := t.TempDir()
	for i := range headerlessFiles {
		writeFile(t, filepath.Join(folder, fmt.Sprintf("%03d%s", i, extension)), []byte(strings.Repeat("\x01\x02", 64)))
	}
	return folder
}

// openTokens opens and closes the token files at path. It returns the text of the warnings and of the error, if any.
func openTokens(path, cache string) (problems string) {
	warn := func(message string) { problems += message + "\n" }
	table, err := shards.Open(path, shards.Options{Cache: cache, Tokens: 8, TokenType: batch.Uint16, Warn: warn})
	if err != nil {
		return problems + err.Error()
	}
	table.Close()
	return problems
}

func TestMissingCompanionsAreNotLookedUpIndividually(t *testing.T) {
	for _, pattern := range []string{"*.bin", "*.ds", "{000..199}.bin", "{000..199}.ds"} {
		t.Run(withoutBraces.Replace(pattern), func(t *testing.T) {
			v := mount(t, writeHeaderlessTokens(t, filepath.Ext(pattern)), time.Microsecond)
			if problems := openTokens(filepath.Join(v.dir, pattern), t.TempDir()); problems != "" {
				t.Fatal(problems)
			}
			if failed := v.readAndResetCounts(t).FailedLookups; failed > headerlessFiles/2 {
				t.Errorf("opening %d files looked up %d missing names", headerlessFiles, failed)
			}
		})
	}
}

// The companions are damaged, so that a message shows that they were found.
func TestReopenFindsNewCompanion(t *testing.T) {
	for pattern, companion := range map[string]string{
		"*.bin": "199.idx", "{000..199}.bin": "199.idx", "199.bin": "199.idx",
		"*.ds": "199.ds.index", "{000..199}.ds": "199.ds.index",
	} {
		t.Run(withoutBraces.Replace(pattern), func(t *testing.T) {
			folder, cache := writeHeaderlessTokens(t, filepath.Ext(pattern)), t.TempDir()
			path := filepath.Join(mount(t, folder, time.Microsecond).dir, pattern)
			if problems := openTokens(path, cache); problems != "" {
				t.Fatal(problems)
			}
			writeFile(t, filepath.Join(folder, companion), binary.LittleEndian.AppendUint64(nil, 1000))
			if problems := openTokens(path, cache); !strings.Contains(problems, companion) {
				t.Errorf("got %q, want a message about %s", problems, companion)
			}
		})
	}
}
