package bench

import (
	"strings"

	"github.com/spf13/pflag"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/suite"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
)

// addPeersFlag defines the --peers flag, which takes an optional list of libraries to compare with.
func addPeersFlag(f *pflag.FlagSet, c *suite.Config) {
	f.Var(peersValue{c}, "peers", "compare with other libraries instead of the built-in references; "+
		"install them with bench/peers/setup, and select some with --peers=torch,grain")
	f.Lookup("peers").NoOptDefVal = "all"
}

type peersValue struct{ *suite.Config }

func (v peersValue) Set(names string) error {
	v.Peers = &suite.Peers{LeftOut: func(what string, why error) { cli.Logf("skipping %s: %v", what, why) }}
	if names != "all" {
		v.Peers.Names = strings.Split(names, ",")
	}
	return nil
}

func (v peersValue) String() string {
	if v.Config == nil || v.Peers == nil {
		return ""
	}
	return strings.Join(v.Peers.Names, ",")
}

func (v peersValue) Type() string { return "names" }
