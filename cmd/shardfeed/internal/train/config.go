package train

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/spf13/pflag"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// overlay sets the options that the command line doesn't. It takes them from the
// environment, with names such as SHARDFEED_GLOBAL_BATCH, or else from a TOML
// file, with names such as global-batch. If file is "", it uses the file named by
// SHARDFEED_CONFIG, if any. It ignores empty variables. TOML integers are limited
// to 2^63-1, so a larger seed must be a string.
//
// Errors are usage errors that name the variable, or the file and line.
func overlay(flags *pflag.FlagSet, getenv func(string) string, file string) error {
	var errs []error
	flags.VisitAll(func(f *pflag.Flag) {
		if value := disk.WithHome(getenv(variable(f.Name))); value != "" && configurable(f) && !f.Changed {
			if err := flags.Set(f.Name, value); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", variable(f.Name), err))
			}
		}
	})
	file = cmp.Or(file, disk.WithHome(getenv(variable("config"))))
	if file != "" {
		errs = append(errs, overlayFile(flags, file))
	}
	return cli.Usage(errors.Join(errs...))
}

func variable(option string) string {
	return "SHARDFEED_" + strings.ToUpper(strings.ReplaceAll(option, "-", "_"))
}

// configurable reports whether an option can be set outside the command line.
func configurable(f *pflag.Flag) bool {
	return f != nil && !slices.Contains([]string{"config", "help", "version"}, f.Name)
}

// maxConfig is many times the length of a file with all options. TOML can cost
// much time and memory: an unknown name costs as much as the whole file.
const maxConfig = 64 << 10

func overlayFile(flags *pflag.FlagSet, file string) error {
	f, err := os.Open(file)
	if err != nil {
		return fmt.Errorf("--config: %w", err)
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxConfig+1))
	if err != nil {
		return fmt.Errorf("--config: %w", err)
	}
	if len(text) > maxConfig {
		return fmt.Errorf("--config file %s exceeds the maximum size of %d bytes; specify a TOML configuration file", file, maxConfig)
	}
	values := map[string]any{}
	err = toml.Unmarshal(text, &values)
	if bad, ok := errors.AsType[*toml.DecodeError](err); ok {
		line, _ := bad.Position()
		return fmt.Errorf("%s:%d: %w", file, line, err)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	// Strict decoding into an empty struct reports each key with its line.
	var keys *toml.StrictMissingError
	err = toml.NewDecoder(bytes.NewReader(text)).DisallowUnknownFields().Decode(&struct{}{})
	if !errors.As(err, &keys) {
		return err // nil if the file has no keys
	}
	var errs []error
	for _, key := range keys.Errors {
		name := strings.Join(key.Key(), ".")
		if err := setUnchanged(flags, name, values[name]); err != nil {
			line, _ := key.Position()
			errs = append(errs, fmt.Errorf("%s:%d: %w", file, line, err))
		}
	}
	return errors.Join(errs...)
}

// setUnchanged sets an option to a TOML value, unless it has been set before.
func setUnchanged(flags *pflag.FlagSet, name string, value any) error {
	f := flags.Lookup(name)
	if !configurable(f) {
		return fmt.Errorf("option %s is unknown or cannot be set in a configuration file", name)
	}
	switch value.(type) {
	case string, bool, int64, float64:
	default:
		return fmt.Errorf("option %s: expected a string, number or boolean, but got %T", name, value)
	}
	if f.Changed {
		return nil
	}
	return flags.Set(name, disk.WithHome(fmt.Sprint(value)))
}
