package bench

import (
	"errors"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// applyRemoteAndSoakFlags configures the "remote" and "soak" benchmarks from the command-line flags. It returns an
// error if --order or --python would have no effect on the selected benchmarks.
func (o *options) applyRemoteAndSoakFlags(f *pflag.FlagSet) error {
	soak := slices.Contains(o.Measures, "soak")
	remote := slices.ContainsFunc(o.Measures, func(name string) bool { return strings.HasPrefix(name, "remote") })
	if f.Changed("order") && !f.Changed("data") {
		if !remote && !soak {
			return errors.New("--order has no effect on the selected benchmarks; use it with --data, or with --measure set to remote or soak")
		}
		o.Order = o.data.cfg.Order
	}
	if f.Changed("python") && !soak && !f.Changed("recipes") {
		return errors.New("--python requires --measure soak or --recipes")
	}
	if f.Changed("time") {
		o.Soak.Time = o.Time
	}
	return nil
}
