package discover

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// config is a named subset of a dataset, as declared in a Hugging Face dataset card (README.md).
type config struct {
	Name     string               `yaml:"config_name"`
	Default  bool                 `yaml:"default"`
	Dir      string               `yaml:"data_dir"`
	Patterns dataFiles            `yaml:"data_files"`
	Others   map[string]yaml.Node `yaml:",inline"`

	splits splitFiles    // the files of each split; nil if the config has no patterns
	files  []source.File // the files of all splits
}

// patterns is a list of glob patterns. In YAML, it can be written as a single string or as a list.
type patterns []string

// UnmarshalYAML implements yaml.Unmarshaler.
func (p *patterns) UnmarshalYAML(n *yaml.Node) error {
	if n.Kind == yaml.ScalarNode {
		*p = patterns{n.Value}
		return nil
	}
	return n.Decode((*[]string)(p))
}

// dataFiles is the data_files setting of a dataset card. It maps each split name to its glob patterns.
type dataFiles map[string]patterns

// UnmarshalYAML implements yaml.Unmarshaler.
func (d *dataFiles) UnmarshalYAML(n *yaml.Node) error {
	var train patterns
	if n.Decode(&train) == nil {
		*d = dataFiles{"train": train}
		return nil
	}
	var list []struct {
		Split string
		Path  patterns
	}
	wrong := fmt.Errorf("line %d: data_files must be one or more glob patterns, "+
		"or a list in which each entry has a path and a unique split name", n.Line)
	if n.Decode(&list) != nil {
		return wrong
	}
	*d = dataFiles{}
	for _, entry := range list {
		if entry.Split == "" || entry.Path == nil || (*d)[entry.Split] != nil {
			return wrong
		}
		(*d)[entry.Split] = entry.Path
	}
	return nil
}

var frontMatter = lazy.Regexp(`(?s)^\x{feff}?\s*(---[ \t]*\r?\n.*?\n)---`)

// parseCard returns the configs in the YAML header of a README.md.
func parseCard(text []byte) ([]config, error) {
	m := frontMatter().FindSubmatch(text)
	if m == nil || !strings.Contains(string(m[1]), "config_name") || !strings.Contains(string(m[1]), "configs") {
		return nil, nil
	}
	var header yaml.Node // decoding into a struct would reject duplicate keys, which Python accepts
	if err := yaml.Unmarshal(m[1], &header); err != nil || len(header.Content) == 0 {
		return nil, err
	}
	var configs []config
	for pair := range slices.Chunk(header.Content[0].Content, 2) {
		if len(pair) < 2 || pair[0].Value != "configs" || pair[1].Decode(new([]string)) == nil { // old cards list only names
			continue
		}
		if err := pair[1].Decode(&configs); err != nil {
			return nil, err
		}
	}
	if slices.ContainsFunc(configs, func(c config) bool { return c.Name == "" }) {
		return nil, errors.New("a config in the dataset card has no config_name")
	}
	return configs, nil
}

// parquetBranchURL matches the URL of the auto-converted Parquet branch of a dataset on the Hugging Face Hub. That
// branch has one directory per config.
var parquetBranchURL = lazy.Regexp(`^hf://.*@(~|refs(/|%2F)convert(/|%2F))parquet/$`)

// loadConfigs returns the configs in the dataset card that match at least one file. If no card declares configs,
// Options.Config may name a subdirectory instead. If no config matches, the result is a single config named "default"
// that contains all files, and a card is then a reason for doubt.
func (s *search) loadConfigs(ctx context.Context) (configs []config, err error) {
	card, ok := s.lookupFile("README.md")
	if ok && card.Size > 0 {
		text, err := filelist.ReadSmall(ctx, card)
		if err != nil {
			return nil, fmt.Errorf("shards: %s: cannot read the dataset card: %w", card.Name, err)
		}
		if configs, err = parseCard(text); err != nil {
			return nil, fmt.Errorf("shards: %s: cannot read the dataset card: %w; "+
				"fix the card, or specify the data files directly", card.Name, err)
		}
	}
	if configs == nil && s.isDir && s.usesDirsAsConfigs() {
		configs = s.configsFromDirs()
	}
	for i := range configs {
		s.resolveConfig(&configs[i])
	}
	n := len(configs)
	configs = slices.DeleteFunc(configs, func(c config) bool { return c.files == nil })
	if n > 0 && len(configs) == 0 {
		s.doubt(note.Doubt{
			Cause:        card.Name + ": the configs in the dataset card match no files, so the splits of the other files are unknown",
			Advice:       "download the files that the card lists, or read the training files alone by selecting them with a pattern",
			MayBeHeldOut: true,
		})
	}
	if len(configs) == 0 {
		configs = []config{{Name: "default", files: s.files}}
	}
	return configs, nil
}

// usesDirsAsConfigs reports whether subdirectories serve as configs when no dataset card declares any.
func (s *search) usesDirsAsConfigs() bool {
	hasNamedConfig := s.Config != "" && s.Config != "default"
	return hasNamedConfig || parquetBranchURL().MatchString(s.base)
}

// configsFromDirs returns one config for each top-level subdirectory of the dataset.
func (s *search) configsFromDirs() (configs []config) {
	for _, f := range s.files {
		name, rest, ok := strings.Cut(s.relPath(f), "/")
		if ok && (configs == nil || configs[len(configs)-1].Name != name) {
			configs = append(configs, config{Name: name, Dir: name, Patterns: dataFiles{}})
		}
		if dir, _, ok := strings.Cut(rest, "/"); ok && parquetBranchURL().MatchString(s.base) { // such as partial-train or train-part1
			split, _, _ := strings.Cut(strings.TrimPrefix(dir, "partial-"), "-part")
			all := configs[len(configs)-1].Patterns
			all[split] = slices.Compact(append(all[split], dir+"/**"))
		}
	}
	return configs
}

// resolveConfig matches the directory and patterns of c against the listed files, and sets c.files and c.splits.
func (s *search) resolveConfig(c *config) {
	c.Dir = strings.TrimPrefix(path.Clean("/"+c.Dir), "/")
	if c.Dir != "" {
		c.Dir += "/"
	}
	if len(c.Patterns) == 0 {
		c.files = filelist.WithPrefix(s.files, s.base+c.Dir)
		return
	}
	c.splits = splitFiles{}
	for split, patterns := range c.Patterns {
		var files []source.File
		for _, p := range patterns {
			p = c.toGlob(p)
			matches, prefix := source.Glob(p), s.base+p[:strings.IndexAny(p+"*", `*?[\`)]
			for _, f := range slices.Concat(filelist.WithPrefix(s.files, prefix), filelist.WithPrefix(s.hidden, prefix)) {
				if matches(s.relPath(f)) && (!f.Hidden || strings.Contains("/"+p, "/_")) {
					f.Root = s.files[0].Root
					files = append(files, f)
				}
			}
		}
		slices.SortFunc(files, source.CompareNames)
		if files != nil {
			c.splits[split] = slices.Compact(files)
		}
	}
	c.files = c.splits.concat(c.splits.names())
}

// toGlob converts a pattern from the dataset card to source.Glob syntax. The result is relative to the card's
// directory.
func (c config) toGlob(pattern string) string {
	return strings.ReplaceAll(path.Join(c.Dir, pattern), "[!", "[^")
}

// selectConfig returns the config named by Options.Config, or the default config if that option is empty.
func (s *search) selectConfig(configs []config) (config, error) {
	var names []string
	var candidates []config
	for _, c := range configs {
		names = append(names, c.Name)
		isDefault := len(configs) == 1 || c.Default || c.Name == "default"
		if c.Name == s.Config || s.Config == "" && isDefault {
			candidates = append(candidates, c)
		}
	}
	list := fmt.Sprintf("%q", names[:min(len(names), 50)])
	if len(names) > 50 {
		list += fmt.Sprintf(" and %d more", len(names)-50)
	}
	switch {
	case len(candidates) == 1:
		return candidates[0], nil
	case s.Config != "":
		return config{}, fault.Optionf("shards: dataset %s has no config %q with data files; set Options.Config to one of %s",
			s.path, s.Config, list)
	}
	return config{}, fault.Optionf("shards: dataset %s has multiple configs %s; choose one with Options.Config", s.path, list)
}

// warnEmptySplits warns about the splits of c that match no files.
func (s *search) warnEmptySplits(c config) {
	empty := slices.DeleteFunc(slices.Sorted(maps.Keys(c.Patterns)), func(split string) bool { return c.splits[split] != nil })
	if len(empty) > 0 && (s.Split == "" || s.Split == allSplits) {
		s.Notes.Warnf("%sREADME.md: the splits %q of config %q have no files", s.base, empty, c.Name)
	}
}
