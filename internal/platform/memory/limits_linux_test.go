package memory

import (
	"errors"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

const mib = 1 << 20

// The container has 1,000 MiB. Other processes use 300 MiB, and this process's heap holds 200 MiB, of which 100 MiB is
// resident.
func TestContainerLimit(t *testing.T) {
	const total, stat = "1048576000", "anon 314572800\nfile 500000000\nshmem 104857600"
	for name, test := range map[string]struct {
		files map[string]string
		swap  string
		free  int64
	}{
		"v2":           {map[string]string{"memory.max": total, "memory.stat": stat}, "0", 500},
		"v1":           {map[string]string{"memory/memory.limit_in_bytes": total, "memory/memory.stat": "shmem 1\ntotal_rss 419430400"}, "0", 500},
		"swap":         {map[string]string{"memory.max": total, "memory.stat": stat, "memory.swap.max": "max"}, "102400", 600},
		"swap is off":  {map[string]string{"memory.max": total, "memory.stat": stat, "memory.swap.max": "0"}, "102400", 500},
		"no v2 limit":  {map[string]string{"memory.max": "max", "memory.high": "1"}, "0", -1},
		"no v1 limit":  {map[string]string{"memory/memory.limit_in_bytes": "9223372036854771712"}, "0", -1},
		"no container": {nil, "0", -1},
	} {
		root := fstest.MapFS{
			"proc/self/status": {Data: []byte("RssAnon:\t102400 kB")},
			"proc/meminfo":     {Data: []byte("SwapFree: " + test.swap + " kB")},
		}
		for file, text := range test.files {
			root["sys/fs/cgroup/"+file] = &fstest.MapFile{Data: []byte(text)}
		}
		limits := containerLimits(root, heap{used: 200 * mib})
		if test.free < 0 {
			if len(limits) > 0 {
				t.Errorf("%s: limits = %v, want none", name, limits)
			}
			continue
		}
		free, capacity := test.free*mib, (test.free+200)*mib
		if err := compare(limits, free, capacity); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		for _, err := range []error{compare(limits, free+1, 0), compare(limits, 0, capacity+1)} {
			if !errors.Is(err, ErrInsufficient) || !fault.IsTransient(err) || !strings.Contains(err.Error(), "container's memory limit of 1000 MiB") {
				t.Errorf("%s: error = %v, want a transient error that names the limit", name, err)
			}
		}
	}
}

func TestAddressLimit(t *testing.T) {
	root := fstest.MapFS{"proc/self/status": {Data: []byte("VmPeak:\t9 kB\nVmSize:\t1843200 kB")}}
	err := compare([]limit{addressLimit(root, heap{}, 2048*mib)}, 1024*mib, 0)
	want := "about 1024 MiB of memory is needed, but the address space limit (ulimit -v) of 2048 MiB leaves only 152 MiB; raise that limit"
	if err == nil || err.Error() != want {
		t.Errorf("error = %v, want %s", err, want)
	}
	if err := compare([]limit{addressLimit(root, heap{}, 3072*mib)}, 1024*mib, 0); err != nil {
		t.Errorf("after raising the limit: %v", err)
	}
}
