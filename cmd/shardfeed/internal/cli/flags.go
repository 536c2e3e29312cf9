package cli

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// NewFlagSet returns an empty flag set that lists its flags in definition order.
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

// OutputVar defines a flag for the path of a local output file or directory. The flag rejects URLs.
func OutputVar(f *pflag.FlagSet, p *string, name, usage string) {
	f.Var(checkedValue{p, "string", disk.CheckOutput}, name, usage)
}

// TargetVar is like OutputVar, but the flag also accepts object store URLs.
func TargetVar(f *pflag.FlagSet, p *string, name, usage string) {
	f.Var(checkedValue{p, "string", disk.CheckTarget}, name, usage)
}

// checkedValue is a string flag whose value is validated by the check function.
type checkedValue struct {
	value    *string
	typeName string // type name shown in the help text
	check    func(value string) error
}

func (v checkedValue) String() string { return *v.value }
func (v checkedValue) Type() string   { return v.typeName }

func (v checkedValue) Set(value string) error {
	if err := v.check(value); err != nil {
		return err
	}
	*v.value = value
	return nil
}

// MakeOutputDir creates dir if necessary and checks that it is writable. Commands call it to fail early, before
// starting a long operation.
func MakeOutputDir(dir string) error {
	if err := atomicdir.MkdirAll(dir); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, ".shardfeed-*")
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}
