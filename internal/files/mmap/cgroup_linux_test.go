package mmap

import (
	"math"
	"testing"
	"testing/fstest"
)

func TestCgroupLimit(t *testing.T) {
	const (
		v2 = "30 25 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw\n"
		v1 = "31 25 0:27 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n32 25 0:28 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n"
	)
	type files = map[string]string
	for _, c := range []struct {
		name, cgroups, mounts string
		files                 files
		want                  int64
	}{
		{"no limit", "0::/a\n", v2, files{"a/memory.max": "max", "b/memory.max": "1"}, math.MaxInt64},
		{"no /proc", "", "", files{"memory.max": "7"}, 7},
		{"a container", "0::/\n", v2, files{"memory.max": "7"}, 7},
		{"v2, an ancestor", "0::/job/step/task\n", v2, files{"job/memory.max": "7", "job/step/memory.max": "9", "job/step/task/memory.max": "max"}, 7},
		{"v2, its own", "0::/job/a:b\n", v2, files{"job/memory.max": "9", "job/a:b/memory.high": "7"}, 7},
		{"v1", "5:cpu:/other\n4:memory:/job/step\n0::/\n", v1, files{"memory/job/memory.limit_in_bytes": "7", "memory/job/step/memory.limit_in_bytes": "9223372036854771712", "memory/other/memory.limit_in_bytes": "1"}, 7},
		{"a mounted subtree", "4:cpu,memory:/my pod/job\n", `9 8 0:2 /my\040pod /sys/fs/cgroup/both rw - cgroup cgroup rw,cpu,memory`, files{"both/job/memory.limit_in_bytes": "7"}, 7},
		{"another subtree", "0::/pod2\n", "9 8 0:2 /pod /sys/fs/cgroup/pod rw - cgroup2 none rw", files{"pod/memory.max": "1"}, math.MaxInt64},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.cgroups)}, "proc/self/mountinfo": {Data: []byte(c.mounts)}}
		for name, text := range c.files {
			root["sys/fs/cgroup/"+name] = &fstest.MapFile{Data: []byte(text + "\n")}
		}
		if got := cgroupLimit(root); got != c.want {
			t.Errorf("%s: %d, want %d", c.name, got, c.want)
		}
	}
}
