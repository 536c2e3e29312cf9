package discover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/csv"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// This file applies the settings of a config in a dataset card. Hugging Face Datasets passes them to the reader of the
// files' format, and ignores those that this reader lacks.

// CardSettings holds the settings of a dataset card that apply to the selected files, and that the user has not
// overridden. See format.Options for the fields.
type CardSettings struct {
	CSV   map[string]string
	Names []string
	Field string
}

// Apply returns opts, the user's options, together with the settings in c.
func (c CardSettings) Apply(opts format.Options) format.Options {
	if len(c.CSV) > 0 {
		merged := maps.Clone(c.CSV)
		maps.Copy(merged, opts.CSV)
		opts.CSV = merged
	}
	if c.Field != "" {
		opts.Field = c.Field
	}
	opts.Names = c.Names
	return opts
}

// csvSettings lists the settings of a card that Options.CSV also has, under the same names.
var csvSettings = strings.Fields("sep header skiprows skipfooter skip_blank_lines skipinitialspace decimal thousands " +
	"na_values quoting escapechar encoding")

// errUnsupportedSetting is the error for a setting that would change the rows or their values.
var errUnsupportedSetting = errors.New("the setting is not supported")

// changesRows reports whether Hugging Face Datasets reads different rows or values from files in format f if the setting
// key, which this package cannot apply, has the given value.
func changesRows(f *format.Format, key, value string) bool {
	isCSV := f.Takes&format.TakesCSV != 0
	switch key {
	case "nrows", "comment", "converters", "true_values", "false_values":
		return isCSV
	case "quotechar":
		return isCSV && value != `"`
	case "lineterminator":
		return isCSV && strings.Trim(value, "\r\n") != ""
	case "sample_by":
		return f.Unparsed && value != "line"
	case "keep_linebreaks":
		return f.Unparsed && !strings.EqualFold(value, "false")
	case "filters":
		return f.RichTypes && !f.Native || f.Folder || f.ZippedFolder
	}
	return false
}

// settingsOf returns the settings of config c for files, which are in format f. It returns an error for a setting that
// would change the rows but cannot be applied, and warns about the others that it ignores.
func (s *search) settingsOf(ctx context.Context, c config, f *format.Format, files []source.File) (CardSettings, error) {
	given := withoutAliases(c.Others)
	if _, hasHeader := given["header"]; given["names"] != nil && !hasHeader {
		given["header"] = &yaml.Node{Kind: yaml.ScalarNode, Value: "none"} // as in pandas
	}
	settings := CardSettings{CSV: map[string]string{}}
	var ignored []string
	for _, key := range slices.Sorted(maps.Keys(given)) {
		value, err := settingText(given[key])
		isCSV := f.Takes&format.TakesCSV != 0
		switch {
		case key == "description", key == "version":
			continue
		case isCSV && key == "names":
			err = given[key].Decode(&settings.Names)
		case isCSV && slices.Contains(csvSettings, key):
			if _, isOverridden := s.Format.CSV[key]; !isOverridden && err == nil {
				settings.CSV[key], err = value, csv.CheckSetting(key, value)
			}
		case f.Takes&format.TakesJSON != 0 && key == "field":
			if s.Format.Field == "" && s.Format.Orient != "row" {
				settings.Field = value
			}
		case changesRows(f, key, value) && s.Format.Format == "":
			err = errUnsupportedSetting
		default:
			if _, isWritten := c.Others[key]; isWritten || key == "sep" || key == "names" {
				ignored = append(ignored, key)
			}
			continue
		}
		if err != nil {
			return CardSettings{}, fault.Optionf("shards: %sREADME.md: cannot apply %s: %.100s of config %q: %w; "+
				`to read the files without the card, set Options.Split to "*" and omit Options.Config, or open the files by name`,
				s.base, key, value, c.Name, err)
		}
	}
	if len(ignored) > 0 {
		s.Notes.Warnf("%sREADME.md: the settings %q of config %q are ignored; "+
			"check the columns with shardfeed inspect", s.base, ignored, c.Name)
	}
	hasSettings := len(settings.CSV) > 0 || settings.Names != nil || settings.Field != ""
	if hasSettings && len(files) > 0 && hashFirstRows(ctx, f, files[0], s.Format) != hashFirstRows(ctx, f, files[0], settings.Apply(s.Format)) {
		s.Notes.Correct(correction.CardSettings)
	}
	return settings, nil
}

// withoutAliases returns the settings of a config under their main names, without those that select the default.
func withoutAliases(written map[string]yaml.Node) map[string]*yaml.Node {
	settings := map[string]*yaml.Node{}
	for key, node := range written {
		if node.Alias != nil {
			node = *node.Alias
		}
		isNull := node.ShortTag() == "!!null"
		switch {
		case key == "header" && isNull:
			settings[key] = &yaml.Node{Kind: yaml.ScalarNode, Value: "none"}
		case key == "header" && node.Value == "infer":
		case key == "quoting" && node.Value == "2": // csv.QUOTE_NONNUMERIC splits a row as the default does
		case !isNull:
			settings[key] = &node
		}
	}
	for alias, key := range map[string]string{"delimiter": "sep", "column_names": "names"} {
		if settings[alias] != nil {
			settings[key] = settings[alias]
			delete(settings, alias)
		}
	}
	return settings
}

// settingText returns the value of a setting in the notation of Options.CSV.
func settingText(node *yaml.Node) (string, error) {
	if node.Kind == yaml.ScalarNode {
		return node.Value, nil
	}
	var value any
	if err := node.Decode(&value); err != nil {
		return "", err
	}
	text, err := json.Marshal(value)
	return string(text), err
}

// hashFirstRows returns a hash of the first block of rows that opts gives for file. It returns the hash of no rows if
// the file cannot be read, which the caller learns later.
func hashFirstRows(ctx context.Context, f *format.Format, file source.File, opts format.Options) uint64 {
	hash := fnv.New64()
	parts, err := f.Parts(ctx, note.Discard, &format.Set{Files: []source.File{file}, Options: opts, Mode: format.Mode{Streamed: true}})
	if err != nil || len(parts) == 0 {
		return hash.Sum64()
	}
	_ = parts[0].Read(ctx, note.Discard, func(columns []format.Column) error {
		for _, c := range columns {
			fmt.Fprintln(hash, c.Name, c.Kind, c.Type, c.Rows, c.Offsets, slices.Index(c.Null, true))
			hash.Write(c.Data)
		}
		return errors.New("one block is enough")
	})
	return hash.Sum64()
}
