package engine_test

import (
	"encoding/binary"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/sampler"
)

// writeTime writes a NumPy file with one row, whose column "at" has the given number of units, and returns its path.
func writeTime(d *dailyFiles, name, unit string, count uint64) string {
	header := fmt.Sprintf("{'descr': [('at', '<M8[%s]')], 'fortran_order': False, 'shape': (1,)}\n", unit)
	data := binary.LittleEndian.AppendUint16([]byte("\x93NUMPY\x01\x00"), uint16(len(header)))
	path := filepath.Join(d.dir, name)
	d.write(path, string(binary.LittleEndian.AppendUint64(append(data, header...), count)))
	return path
}

// checkResumedValues checks that the first batch after cursor c has the values want in a column.
func checkResumedValues(t *testing.T, d engine.Dataset, cfg engine.Config, c sampler.Cursor, column string, want ...int64) {
	t.Helper()
	for b, err := range openDataset(t, d, cfg).From(t.Context(), c, c.Epoch+2) {
		if err != nil {
			t.Fatal(err)
		}
		if got := batch.Append([]int64{}, b.Column(column)); !slices.Equal(got, want) {
			t.Errorf("after the resume, column %q is %v, want %v", column, got, want)
		}
		return
	}
	t.Error("the resumed run has no batch")
}

func mixEqually(sets map[string]engine.Dataset, names ...string) engine.Dataset {
	var sources []engine.Source
	for _, name := range names {
		sources = append(sources, engine.Source{Name: name, Data: sets[name], Weight: 1})
	}
	return engine.MixNamed(sources, 4)
}

// The files of the old source are unchanged, but its times would be scaled to the unit of the new one.
func TestNewSourceMustNotChangeTimeUnit(t *testing.T) {
	d := newDailyFiles(t, 0)
	cfg := d.allowing(engine.Config{BatchSize: 2})
	finePath := writeTime(d, "fine.npy", "ns", 5_000_999)
	sets := map[string]engine.Dataset{
		"old":    engine.Files(writeTime(d, "old.npy", "us", 5000), storage.Options{}),
		"coarse": engine.Files(writeTime(d, "coarse.npy", "ms", 5), storage.Options{}),
		"fine":   engine.Files(finePath, storage.Options{}),
		"pinned": engine.Files(finePath, storage.Options{Types: map[string]string{"at": "time[us]"}}),
	}
	cursor := openDataset(t, mixEqually(sets, "old"), cfg).Cursor(batch.Step{})
	checkResumedValues(t, mixEqually(sets, "old", "coarse"), cfg, cursor, "at", 5000, 5000)
	err := resumeError(t, mixEqually(sets, "old", "fine"), cfg, cursor)
	checkErrorContains(t, err, `column "at" has changed from time[us] to time[ns]`, `"time[us]" in Options.Types`)
	checkResumedValues(t, mixEqually(sets, "old", "pinned"), cfg, cursor, "at", 5000, 5000)
}

// A matrix has the column order of the first source, so removing that source would reorder the other one's.
func TestRemovedSourceMustNotReorderMatrix(t *testing.T) {
	d := newDailyFiles(t, 0)
	cfg := d.allowing(engine.Config{BatchSize: 1})
	open := func(day int, row string, members ...string) engine.Dataset {
		d.write(d.path(day), row)
		return engine.Files(d.path(day), storage.Options{Matrices: map[string][]string{"x": members}})
	}
	sets := map[string]engine.Dataset{
		"first":   open(1, `{"age": 30, "income": 5000}`),
		"second":  open(2, `{"income": 5000, "age": 30}`),
		"renamed": open(3, `{"years": 30, "pay": 5000}`, "years", "pay"),
	}
	cursor := openDataset(t, mixEqually(sets, "first", "second"), cfg).Cursor(batch.Step{})
	err := resumeError(t, mixEqually(sets, "second"), cfg, cursor)
	checkErrorContains(t, err, `matrix "x" have changed from ["age" "income"] to ["income" "age"]`, "Options.Matrices")
	sets["second"] = open(2, `{"income": 5000, "age": 30}`, "age", "income")
	checkResumedValues(t, mixEqually(sets, "second"), cfg, cursor, "x", 30, 5000)
	checkResumedValues(t, mixEqually(sets, "second", "renamed"), cfg, cursor, "x", 30, 5000)
}

func TestTimeUnitExcludesCategories(t *testing.T) {
	d := newDailyFiles(t, 0)
	path := writeTime(d, "1.npy", "ms", 5)
	opts := storage.Options{Types: map[string]string{"at": "time[us]"}, Categories: map[string][]string{"at": {"5"}}}
	_, err := storage.Open(path, opts)
	checkErrorContains(t, err, "is also listed in Options.Categories; remove one of them")
	opts.Categories = nil
	checkResumedValues(t, engine.Files(path, opts), engine.Config{BatchSize: 1}, sampler.Cursor{}, "at", 5000)
}

func TestSelectionOfReplacedFilesWarnsAtAnyPosition(t *testing.T) {
	split := func(d engine.Dataset, _ *engine.Config) engine.Dataset {
		some, _ := d.Split(0.5, 0, nil)
		return some
	}
	for name, derive := range map[string]func(engine.Dataset, *engine.Config) engine.Dataset{
		"all rows": func(d engine.Dataset, _ *engine.Config) engine.Dataset { return d },
		"split":    split,
		"weighted": func(d engine.Dataset, _ *engine.Config) engine.Dataset {
			return d.Weighted(slices.Repeat([]float64{1}, 8), 4)
		},
		"Config.Select": func(d engine.Dataset, cfg *engine.Config) engine.Dataset {
			cfg.Select = []int{0, 3, 5, 7}
			return d
		},
		"split in a mixture": func(d engine.Dataset, cfg *engine.Config) engine.Dataset {
			return engine.Mix([]engine.Dataset{split(d, cfg)}, []float64{1}, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			d, cfg := newDailyFiles(t, 8, 1), engine.Config{BatchSize: 2}
			data := derive(d.dataset(), &cfg)                         // this may set cfg.Select
			_, cursors := runSteps(t, data, cfg, sampler.Cursor{}, 4) // they include the end of an epoch
			d.write(d.path(1), strings.Repeat(`{"id": 7}`+"\n", 8))
			data = derive(d.dataset(), &cfg)
			for _, cursor := range cursors {
				d.warnings = nil
				runSteps(t, data, d.allowing(cfg), cursor, 1)
				hasWarned := strings.Contains(strings.Join(d.warnings, "\n"), "held-out rows may be trained on")
				if want := name != "all rows"; hasWarned != want {
					t.Errorf("after step %d, the warnings are %q; want one about held-out rows: %t", cursor.Step, d.warnings, want)
				}
			}
		})
	}
}
