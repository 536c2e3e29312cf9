package source

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestExpand(t *testing.T) {
	// The bash of macOS does not pad numbers with zeros, and bash.exe on Windows may only be a launcher for WSL.
	padded, _ := exec.Command("bash", "-c", "echo {00..01}").Output()
	hasBash := string(padded) == "00 01\n"
	for _, c := range []struct{ name, want string }{
		{"plain.tar", "plain.tar"},
		{"x-{08..11}.tar", "x-08.tar x-09.tar x-10.tar x-11.tar"},
		{"x-{8..11}", "x-8 x-9 x-10 x-11"},
		{"{a,b}/{0..1}", "a/0 a/1 b/0 b/1"},
		{"{train-{00..01},test}.tar", "train-00.tar train-01.tar test.tar"},
		{"a{,b}", "a ab"},
		{"x-{2..1}", ""}, {"{a", ""}, {"{a}", ""}, {"{0..99999999}", ""}, {"{1..1000}{1..1001}", ""}, {"{-1..1}", ""},
	} {
		got, err := Expand(c.name)
		if (err != nil) != (c.want == "") || !slices.Equal(got, strings.Fields(c.want)) {
			t.Errorf("Expand(%q) = %q, %v, want %q", c.name, got, err, c.want)
		}
		if err != nil && !strings.Contains(err.Error(), c.name) {
			t.Errorf("%q is not named by %v", c.name, err)
		}
		if hasBash && c.want != "" {
			out, err := exec.Command("bash", "-c", "echo "+c.name).Output()
			if err != nil || !slices.Equal(got, strings.Fields(string(out))) {
				t.Errorf("%s: %q, and bash has %q", c.name, got, out)
			}
		}
	}
}

func FuzzExpand(f *testing.F) {
	f.Add("x-{08..11}{a,{b,c}}")
	f.Add("{{{}")
	f.Fuzz(func(t *testing.T, name string) {
		names, err := Expand(name)
		if err == nil && len(names) == 0 || len(names) > maxNames {
			t.Errorf("Expand returned %d names, want 1 to %d", len(names), maxNames)
		}
	})
}
