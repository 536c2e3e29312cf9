package train

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// parseTestFlags parses args with a flag set that contains integer, float, string and boolean flags.
func parseTestFlags(t *testing.T, args ...string) *pflag.FlagSet {
	t.Helper()
	f := pflag.NewFlagSet("test", pflag.ContinueOnError)
	f.Int("global-batch", 128, "")
	f.Uint64("seed", 0, "")
	f.Float64("lr", 0.1, "")
	f.String("order", "keyed", "")
	f.Bool("json", false, "")
	f.String("config", "", "")
	f.Bool("help", false, "")
	if err := f.Parse(args); err != nil {
		t.Fatal(err)
	}
	return f
}

func formatNonDefaultFlags(f *pflag.FlagSet) string {
	var all []string
	f.VisitAll(func(f *pflag.Flag) {
		if f.Value.String() != f.DefValue {
			all = append(all, f.Name+"="+f.Value.String())
		}
	})
	return strings.Join(all, " ")
}

func writeTOMLFile(t *testing.T, text string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "run.toml")
	if err := os.WriteFile(name, []byte(text), 0o666); err != nil {
		t.Fatal(err)
	}
	return name
}

func TestFlagEnvAndConfigFilePrecedence(t *testing.T) {
	for _, c := range []struct {
		name string
		args []string
		env  map[string]string
		file string
		want string // options that differ from their defaults
	}{
		{name: "defaults"},
		{
			name: "flags override the environment, which overrides the file",
			args: []string{"--global-batch", "256"},
			env:  map[string]string{"SHARDFEED_GLOBAL_BATCH": "512", "SHARDFEED_LR": "0.2"},
			file: "global-batch = 1024\nlr = 0.4\nseed = 7\n",
			want: "global-batch=256 lr=0.2 seed=7",
		},
		{
			name: "a flag set to its default still overrides the environment",
			args: []string{"--lr=0.1", "--json=false"},
			env:  map[string]string{"SHARDFEED_LR": "0.2", "SHARDFEED_JSON": "true"},
		},
		{
			name: "overridden values are not parsed",
			args: []string{"--seed", "1"},
			env:  map[string]string{"SHARDFEED_SEED": "no number"},
			file: "seed = true\n",
			want: "seed=1",
		},
		{
			name: "an empty variable is treated as unset",
			env:  map[string]string{"SHARDFEED_SEED": "", "SHARDFEED_CONFIG": ""},
		},
		{
			name: "unrelated variables and SHARDFEED_HELP are ignored",
			env: map[string]string{
				"SHARDFEED_BLAS": "openblas", "SHARDFEED_ADDR": "127.0.0.1:1", "SHARDFEED_TOKEN": "x",
				"SHARDFEED_LISTEN_FD": "3", "SHARDFEED_HELP": "true", "HOME": "/",
			},
		},
		{
			name: "types in a file",
			file: "# a run\nglobal-batch = 1_024 # twice\nlr = 5e-1\norder = 'torch'\njson = true\nseed = \"18446744073709551615\"\n",
			want: "global-batch=1024 json=true lr=0.5 order=torch seed=18446744073709551615",
		},
		{name: "an empty file", file: "\n"},
	} {
		f, file := parseTestFlags(t, c.args...), ""
		if c.file != "" {
			file = writeTOMLFile(t, c.file)
		}
		if err := applyEnvAndConfig(f, func(k string) string { return c.env[k] }, file); err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
		if got := formatNonDefaultFlags(f); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

func TestConfigFilePathFromEnvironment(t *testing.T) {
	env := map[string]string{"SHARDFEED_CONFIG": writeTOMLFile(t, "seed = 3\n")}
	f := parseTestFlags(t)
	if err := applyEnvAndConfig(f, func(k string) string { return env[k] }, ""); err != nil || formatNonDefaultFlags(f) != "seed=3" {
		t.Errorf("with SHARDFEED_CONFIG: got %s, error %v; want seed=3", formatNonDefaultFlags(f), err)
	}
	f = parseTestFlags(t)
	if err := applyEnvAndConfig(f, func(k string) string { return env[k] }, writeTOMLFile(t, "seed = 4\n")); err != nil || formatNonDefaultFlags(f) != "seed=4" {
		t.Errorf("with both --config and SHARDFEED_CONFIG: got %s, error %v; want seed=4", formatNonDefaultFlags(f), err)
	}
}

func TestApplyEnvAndConfigErrors(t *testing.T) {
	for _, c := range []struct {
		env  map[string]string
		file string
		want []string
	}{
		{env: map[string]string{"SHARDFEED_SEED": "-1"}, want: []string{`SHARDFEED_SEED: invalid argument "-1" for "--seed"`}},
		{env: map[string]string{"SHARDFEED_JSON": "yes please", "SHARDFEED_LR": "x"}, want: []string{"SHARDFEED_JSON:", "SHARDFEED_LR:"}},
		{file: "lr = 1\n\nglobl-batch = 2\nsed = 3\n", want: []string{"run.toml:3: option globl-batch is unknown", "run.toml:4: option sed is unknown"}},
		{file: "[train]\nlr = 1\n", want: []string{"run.toml:1: option train is unknown"}},
		{file: "a.lr = 1\n", want: []string{"run.toml:1: option a.lr is unknown"}},
		{file: "config = 'other.toml'\n", want: []string{"run.toml:1: option config is unknown"}},
		{file: "help = true\n", want: []string{"run.toml:1: option help is unknown"}},
		{file: "\nlr = [1, 2]\n", want: []string{"run.toml:2: option lr: expected a string, number or boolean"}},
		{file: "[lr]\nx = 1\n", want: []string{"run.toml:1: option lr: expected a string"}},
		{file: "lr = 1979-05-27\n", want: []string{"run.toml:1: option lr: expected a string"}},
		{file: "seed = -1\n", want: []string{"run.toml:1: ", `"--seed"`}},
		{file: "global-batch = 2.5\n", want: []string{"run.toml:1: ", `"--global-batch"`}},
		{file: "seed = 1\nlr = 1\nseed = 2\n", want: []string{"run.toml:3: ", "seed"}},
		{file: "seed = 18446744073709551615\n", want: []string{"run.toml:1: ", "64-bit"}},
		{file: "lr 1\n", want: []string{"run.toml:1: "}},
		{file: "lr = \xff\n", want: []string{"run.toml:1: "}},
		{file: strings.Repeat("# a comment\n", 6000), want: []string{"run.toml exceeds the maximum size of 65536 bytes"}},
	} {
		file := ""
		if c.file != "" {
			file = writeTOMLFile(t, c.file)
		}
		err := applyEnvAndConfig(parseTestFlags(t), func(k string) string { return c.env[k] }, file)
		if err == nil {
			t.Errorf("%v %q: no error", c.env, c.file)
			continue
		}
		for _, want := range c.want {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%v %q: the error is %v, want %q", c.env, c.file, err, want)
			}
		}
		if !cli.IsUsage(err) {
			t.Errorf("%v %q: %v is not a usage error", c.env, c.file, err)
		}
	}
	missing := filepath.Join(t.TempDir(), "missing.toml")
	if err := applyEnvAndConfig(parseTestFlags(t), func(string) string { return "" }, missing); !errors.Is(err, os.ErrNotExist) || !strings.Contains(err.Error(), missing) {
		t.Errorf("missing file: got error %v, want os.ErrNotExist with the path", err)
	}
}

func TestBindCPUsReachesTheRanksButNotTheCheckpoint(t *testing.T) {
	o := options{flagValues: map[string]string{"bind-cpus": "true"}}
	if args := o.rankArgs(); len(args) != 1 || args[0] != "--bind-cpus=true" {
		t.Errorf("the ranks get the arguments %q, want --bind-cpus=true", args)
	}
	if _, isSaved := o.savedOptions()["bind-cpus"]; isSaved {
		t.Error("the checkpoint contains the option bind-cpus")
	}
}
