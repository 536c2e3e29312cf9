package engine_test

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/platform/cores"
)

func TestCPUCoresAreDividedAmongLocalRanks(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(32))
	t.Setenv("GOMAXPROCS", "32")
	t.Setenv("LOCAL_WORLD_SIZE", "8")
	file := filepath.Join(t.TempDir(), "a.csv")
	if err := os.WriteFile(file, []byte("x\n1\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	for given, want := range map[int]int{0: 4, 20: 20} {
		cfg := engine.Config{BatchSize: 1, World: 16, Workers: given}
		cfg.Cache = t.TempDir()
		p, err := engine.Open(t.Context(), file, cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		if got := p.Prefetch().Workers; got != want || cores.FromContext(t.Context()) != 32 {
			t.Errorf("Workers %d gives %d, want %d; GOMAXPROCS is %d", given, got, want, runtime.GOMAXPROCS(0))
		}
	}
}

func TestCPUCoresAreDividedAmongSlurmTasks(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(16))
	for name, value := range map[string]string{
		"GOMAXPROCS": "16", "SLURM_STEP_ID": "0", "SLURM_NODEID": "0", "SLURM_STEP_NUM_TASKS": "8", "SLURM_STEP_TASKS_PER_NODE": "4(x2)",
	} {
		t.Setenv(name, value)
	}
	file := filepath.Join(t.TempDir(), "a.csv")
	if err := os.WriteFile(file, []byte("x\n1\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	cfg := engine.Config{BatchSize: 1, Rank: 1, World: 8}
	cfg.Cache = t.TempDir()
	p, err := engine.Open(t.Context(), file, cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	if got := p.Prefetch().Workers; got != 4 {
		t.Errorf("one of 4 ranks on 16 cores has %d workers, want 4", got)
	}
}
