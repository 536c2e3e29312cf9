package main

import (
	"github.com/spf13/pflag"

	"github.com/shardfeed/shardfeed/internal/disk"
)

// outputVar defines a flag that names a file or directory to write. It refuses URLs.
func outputVar(f *pflag.FlagSet, p *string, name, usage string) {
	f.Var((*outputValue)(p), name, usage)
}

type outputValue string

func (v *outputValue) String() string { return string(*v) }
func (v *outputValue) Type() string   { return "string" }

func (v *outputValue) Set(name string) error {
	if err := disk.CheckOutput(name); err != nil {
		return err
	}
	*v = outputValue(name)
	return nil
}
