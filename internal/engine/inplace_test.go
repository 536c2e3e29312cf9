package engine_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/handle"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	"github.com/shardfeed/shardfeed/pipeline/convert"
	"github.com/shardfeed/shardfeed/shards"
)

// writeTokenFiles writes three files of consecutive uint32 tokens, starting at 0, and returns their paths. Two of the
// files end with an incomplete row of fewer than 8 tokens.
func writeTokenFiles(t *testing.T, dir string, header bool) (names []string) {
	t.Helper()
	first := uint32(0)
	for i, count := range []uint32{80_003, 16, 240_007} {
		var tokens []uint32
		if header {
			tokens = append([]uint32{20240801, 7, count}, make([]uint32, 253)...)
		}
		for range count {
			tokens = append(tokens, first)
			first++
		}
		names = append(names, filepath.Join(dir, fmt.Sprintf("%d.bin", i)))
		if err := os.WriteFile(names[i], batch.Values("", tokens).Data, 0o666); err != nil {
			t.Fatal(err)
		}
	}
	return names
}

func tokenFileOptions(t *testing.T) storage.Options {
	return storage.Options{Tokens: 8, TokenType: batch.Uint32, Cache: t.TempDir(), Warn: func(string) {}}
}

func TestTokenFilesReadInPlaceMatchCachedCopy(t *testing.T) {
	for _, order := range []string{"shuffled", "interleaved", "streaming:auto"} {
		dir := t.TempDir()
		writeTokenFiles(t, dir, order == "shuffled")
		read := func(copyFiles bool) (rows []byte, cursor string, cached int64) {
			cfg := engine.Config{Options: tokenFileOptions(t), BatchSize: 500, Order: order}
			cfg.CopyFiles = copyFiles
			p, err := engine.Open(t.Context(), dir, cfg)
			if err != nil {
				t.Fatal(err)
			}
			defer p.Close()
			for b, err := range p.Epoch(t.Context(), 1, 0) {
				if err != nil {
					t.Fatal(err)
				}
				rows = append(rows, b.Column("tokens").Data...)
				cursor = fmt.Sprint(p.Cursor(b.Step), p.Table().Rows(), p.Table().Units())
			}
			filepath.Walk(cfg.Cache, func(_ string, info os.FileInfo, err error) error {
				if err == nil && !info.IsDir() {
					cached += info.Size()
				}
				return nil
			})
			return rows, cursor, cached
		}
		got, cursor, cached := read(false)
		want, wantCursor, copied := read(true)
		if !bytes.Equal(got, want) || len(got) != 40_002*32 || cursor != wantCursor {
			t.Errorf("%s: the rows differ, or %s isn't %s", order, cursor, wantCursor)
		}
		if cached > 100_000 || copied < int64(len(want)) {
			t.Errorf("%s: the cache has %d bytes, and %d with CopyFiles", order, cached, copied)
		}
	}
}

// If a file changes after it was opened, Read must return either the original rows or an error that names the file.
// SkipBad must not suppress that error.
func TestFileModifiedAfterOpen(t *testing.T) {
	rewrite := func(name string) error {
		content, _ := os.ReadFile(name)
		content[len(content)/2]++
		return errors.Join(os.WriteFile(name, content, 0), os.Chtimes(name, time.Time{}, time.Unix(1, 0)))
	}
	replace := func(name string) error {
		return errors.Join(os.WriteFile(name+".new", []byte("new"), 0o666), os.Rename(name+".new", name))
	}
	for name, c := range map[string]struct {
		change func(string) error
		wait   time.Duration
		fails  bool
	}{
		"deleted":   {os.Remove, time.Second, false},
		"replaced":  {replace, time.Second, false},
		"linked":    {func(name string) error { return os.Link(name, name+".link") }, time.Second, false},
		"truncated": {func(name string) error { return os.Truncate(name, 5000) }, 0, true},
		"rewritten": {rewrite, time.Second, true},
	} {
		for _, format := range []string{"tokens", "shards"} {
			t.Run(name+" "+format, func(t *testing.T) {
				if name != "linked" {
					needs.ChangingOpenFiles(t)
				}
				dir := t.TempDir()
				file := writeTokenFiles(t, dir, false)[0]
				cfg := engine.Config{Options: tokenFileOptions(t), BatchSize: 1}
				if format == "shards" {
					table, err := storage.Open(dir, cfg.Options)
					if err != nil {
						t.Fatal(err)
					}
					dir = filepath.Join(t.TempDir(), "shards")
					file = filepath.Join(dir, "part-00000.arrow")
					_, err = convert.Write(t.Context(), handle.WithTable(new(shards.Table), table), dir, convert.Options{Rows: 10_000})
					if err = errors.Join(err, table.Close()); err != nil {
						t.Fatal(err)
					}
					cfg.Tokens, cfg.TokenType = 0, 0
				}
				cfg.SkipBad = 100_000
				synctest.Test(t, func(t *testing.T) {
					p, err := engine.Open(t.Context(), dir, cfg)
					if err != nil {
						t.Fatal(err)
					}
					defer p.Close()
					if err := c.change(file); err != nil {
						t.Fatal(err)
					}
					<-time.After(c.wait)
					b, err := p.Read(t.Context(), batch.Step{Samples: []int{5000}})
					if c.fails {
						if err == nil || !strings.Contains(err.Error(), file) {
							t.Fatalf("the error is %v, want one that names %s", err, file)
						}
						if err := replace(file); err != nil {
							t.Fatal(err)
						}
						<-time.After(time.Second)
						if _, err := p.Read(t.Context(), batch.Step{Samples: []int{5000}}); err == nil {
							t.Error("Read succeeded after the modified file was replaced, want an error")
						}
						return
					}
					if err != nil {
						t.Fatal(err)
					}
					defer b.Release()
					if first := binary.NativeEndian.Uint32(b.Column("tokens").Data); first != 40_000 {
						t.Errorf("first token of row 5000 = %d, want 40000", first)
					}
				})
			})
		}
	}
}
