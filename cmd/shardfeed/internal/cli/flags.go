package cli

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// NewFlagSet returns an empty set that keeps its flags in the order of their definition.
func NewFlagSet() *pflag.FlagSet {
	f := pflag.NewFlagSet("", pflag.ContinueOnError)
	f.SortFlags = false
	return f
}

// OneOfVar defines a flag with a fixed set of values. The first is the default.
func OneOfVar(f *pflag.FlagSet, p *string, name, usage string, values []string) {
	*p = values[0]
	list := strings.Join(values, ", ")
	check := func(value string) error {
		if !slices.Contains(values, value) {
			return fmt.Errorf("unsupported flag value: must be one of %s", list)
		}
		return nil
	}
	f.Var(checkedValue{p, "name", check}, name, usage+": "+list)
}

// OutputVar defines a flag that names a file or directory to write. It refuses URLs.
func OutputVar(f *pflag.FlagSet, p *string, name, usage string) {
	f.Var(checkedValue{p, "string", disk.CheckOutput}, name, usage)
}

// TargetVar is OutputVar for an output that may also be in an object store.
func TargetVar(f *pflag.FlagSet, p *string, name, usage string) {
	f.Var(checkedValue{p, "string", disk.CheckTarget}, name, usage)
}

// checkedValue is a text that check must accept.
type checkedValue struct {
	value *string
	kind  string // for the help
	check func(value string) error
}

func (v checkedValue) String() string { return *v.value }
func (v checkedValue) Type() string   { return v.kind }

func (v checkedValue) Set(value string) error {
	if err := v.check(value); err != nil {
		return err
	}
	*v.value = value
	return nil
}

// MakeOutputDir creates a directory, unless it exists, and checks that files can be
// created in it. Commands call it before long work.
func MakeOutputDir(dir string) error {
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, ".shardfeed-*")
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}
