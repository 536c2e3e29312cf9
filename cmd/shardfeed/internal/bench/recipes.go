package bench

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/workload"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/chart"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// recipeOptions holds the flags of "bench --recipes", which runs the Python benchmarks in bench/recipes.
type recipeOptions struct {
	names   []string
	rounds  int
	results string
	tiny    bool
	python  string // the interpreter set with --python, or "" for the one from bench/peers/setup
}

func (r *recipeOptions) addFlags(f *pflag.FlagSet) {
	f.StringSliceVar(&r.names, "recipes", nil, "compare with other loaders in complete Python programs (recipes); "+
		"select some with --recipes=train,csv")
	f.Lookup("recipes").NoOptDefVal = "all"
	f.IntVar(&r.rounds, "rounds", 5, "number of times to run each recipe, alternating between the loaders")
	cli.OutputVar(f, &r.results, "results", "JSON file in which to collect recipe results (default results.json in the "+
		"recipe data directory)")
	f.StringVar(&r.python, "python", "", "Python interpreter for --recipes in place of the one from bench/peers/setup; "+
		"it must have shardfeed installed")
	f.BoolVar(&r.tiny, "tiny", false, "run the recipes on tiny datasets to test the setup")
}

// validate returns an error if --rounds is invalid, or if a flag would have no effect in the selected mode.
func (r *recipeOptions) validate(f *pflag.FlagSet) error {
	unused, format := []string{"rounds", "results", "tiny", "python"}, "--%s requires --recipes"
	if f.Changed("recipes") {
		unused = []string{"workload", "measure", "long", "seed", "peers", "against"}
		format = "--%s cannot be combined with --recipes"
	}
	if i := slices.IndexFunc(unused, f.Changed); i >= 0 {
		return fmt.Errorf(format, unused[i])
	}
	if r.rounds < 1 {
		return fmt.Errorf("invalid --rounds %d: must be at least 1", r.rounds)
	}
	return nil
}

// runRecipes runs the Python benchmarks in bench/recipes, then prints and optionally plots their results. With --list
// or --clean, it performs only that action.
func (o *options) runRecipes(ctx context.Context, f *pflag.FlagSet) (err error) {
	if err := o.prepare(); err != nil {
		return cli.Usage(err)
	}
	if !f.Changed("time") {
		o.Time = time.Second
	}
	if o.Dir == "" {
		if o.Dir, err = workload.Dir(); err != nil {
			return err
		}
	}
	root, err := filepath.Abs(filepath.Join(o.Dir, "recipes"))
	if err != nil {
		return err
	}
	r := o.recipes
	args := slices.DeleteFunc(r.names, func(name string) bool { return name == "all" })
	if r.tiny {
		root, args = root+"-tiny", append(args, "--tiny")
	}
	results := cmp.Or(o.fileToPlot, r.results, filepath.Join(root, "results.json"))
	args = append(args, "--root="+root, "--results="+results, fmt.Sprint("--rounds=", r.rounds), fmt.Sprint("--seconds=", o.Time.Seconds()))
	switch {
	case o.list:
		return r.call(ctx, "list", args)
	case o.clean:
		return r.call(ctx, "clean", args)
	case o.fileToPlot == "":
		err = r.call(ctx, "run", args)
		exit, ok := errors.AsType[*exec.ExitError](err)
		if ok && exit.ExitCode() == recipesIncomplete {
			err = errors.New("at least one benchmark produced no result for shardfeed; see the output above for details")
		} else if err != nil {
			return err
		}
	}
	return errors.Join(err, o.showRecipeResults(ctx, results, args))
}

// recipesIncomplete is the exit status of the Python benchmarks when one of them produced no result for shardfeed. It
// must match INCOMPLETE in bench/recipes/__main__.py.
const recipesIncomplete = 3

// showRecipeResults prints the benchmark results stored in resultsFile, and plots them if --plot is set.
func (o *options) showRecipeResults(ctx context.Context, resultsFile string, args []string) error {
	text, err := os.ReadFile(resultsFile)
	if err != nil {
		return err
	}
	if o.json {
		_, err = os.Stdout.Write(text)
	} else {
		err = o.recipes.call(ctx, "print", args)
	}
	if err != nil || o.plotDir == "" {
		return err
	}
	if err := drawRecipes(o.plotDir, text); err != nil {
		return fmt.Errorf("failed to plot the results in %s: %w", resultsFile, err)
	}
	return nil
}

// findPython returns the interpreter for the recipes, and the entries of its PYTHONPATH. By default, they are the
// virtual environment created by bench/peers/setup, and the sources in its clone. With --python, the recipes come from
// the current directory, and the interpreter provides the shardfeed package.
func (r *recipeOptions) findPython() (python string, path []string, err error) {
	if r.python != "" {
		sources, err := filepath.Abs("bench")
		if err != nil {
			return "", nil, err
		}
		if _, err := os.Stat(filepath.Join(sources, "recipes")); err != nil {
			return "", nil, fmt.Errorf("cannot find the benchmark recipes: %w; with --python, run the command in the root of a clone of shardfeed", err)
		}
		return r.python, append([]string{sources}, filepath.SplitList(os.Getenv("PYTHONPATH"))...), nil
	}
	cache, err := disk.UserCacheDir()
	if err != nil {
		return "", nil, err
	}
	venv := filepath.Join(cache, "shardfeed", "peers")
	clone := filepath.Join(venv, "clone")
	if _, err := os.Stat(filepath.Join(clone, "bench", "recipes")); err != nil {
		return "", nil, fmt.Errorf("the benchmark recipes are not installed: %w; run bench/peers/setup in a clone of shardfeed", err)
	}
	return filepath.Join(venv, "bin", "python"), []string{filepath.Join(clone, "bench"), filepath.Join(clone, "python")}, nil
}

// call runs "python -m recipes" with the given action and arguments. It configures the recipes and the Python Loader to
// use the current executable.
func (r *recipeOptions) call(ctx context.Context, action string, args []string) error {
	if runtime.GOOS == "windows" {
		return errors.New("the benchmark recipes use Python's Loader, which requires Linux or macOS; use WSL")
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	python, dirs, err := r.findPython()
	if err != nil {
		return err
	}
	path := strings.Join(dirs, string(os.PathListSeparator))
	cmd := exec.CommandContext(ctx, python, append([]string{"-m", "recipes", action}, args...)...)
	cmd.Env = append(os.Environ(), "SHARDFEED_COMMAND="+self, "PYTHONPATH="+path, "PYTHONSAFEPATH=1", "PYTHONDONTWRITEBYTECODE=")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // lets it stop its subprocesses
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("--recipes: %w", cmp.Or(ctx.Err(), err))
	}
	return nil
}

// drawRecipes draws a bar chart for each throughput measurement in resultsJSON, and saves the charts as recipes.svg
// and recipes.png in dir.
func drawRecipes(dir string, resultsJSON []byte) error {
	var results struct {
		Hardware string
		Recipes  []struct {
			Title string
			Rows  []struct {
				Figure, Unit string
				Systems      []struct {
					Name   string
					Median float64
				}
			}
		}
	}
	if err := json.Unmarshal(resultsJSON, &results); err != nil {
		return err
	}
	var panels []chart.Panel
	for _, recipe := range results.Recipes {
		for _, row := range recipe.Rows {
			if !strings.HasSuffix(row.Unit, "/s") {
				continue
			}
			p := chart.Panel{Title: strings.TrimSuffix(recipe.Title+", "+row.Figure, ", "), X: chart.Axis{Label: row.Unit}}
			for _, s := range row.Systems {
				bar := chart.Bar{Name: s.Name, Value: s.Median, Color: referenceColor}
				if s.Name == "shardfeed" {
					bar.Color = shardfeedColor
				}
				p.Bars = append(p.Bars, bar)
			}
			slices.SortStableFunc(p.Bars, func(a, b chart.Bar) int { return cmp.Compare(b.Value, a.Value) })
			panels = append(panels, p)
		}
	}
	if panels == nil {
		return errors.New("the results file contains no throughput measurements; run a benchmark such as --recipes=train first")
	}
	return drawPanels(filepath.Join(dir, "recipes"), panels, 3, 310, "The speed of a Python loop", results.Hardware)
}
