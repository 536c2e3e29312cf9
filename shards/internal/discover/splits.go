package discover

import (
	"path/filepath"
	"regexp"
	"strings"
)

// splitWord finds the word in a name that says which split it belongs to, as in
// train-00000-of-00002.parquet.
var splitWord = regexp.MustCompile(`(?i)(?:^|[^a-z0-9])(?:(train|training)|(test|testing|t10k|eval|evaluation)|(val|valid|validation|dev))(?:$|[^a-z0-9])`)

// Splits returns the path of each split, or nil if there are not several. If files belong to none,
// as sample_submission.csv beside train.csv and test.csv, a split only counts if it is a whole
// name: a photo of a test isn't one.
func Splits(path string, files []string) map[string]string {
	splits, sure, others := map[string]string{}, map[string]bool{}, false
	root := strings.TrimSuffix(filepath.ToSlash(path), "/") + "/"
	for _, f := range files {
		rest, below := strings.CutPrefix(filepath.ToSlash(f), root)
		m := splitWord.FindStringSubmatchIndex(rest)
		if !below {
			return nil
		} else if m == nil {
			others = true
			continue
		}
		for i, name := range []string{"train", "test", "validation"} {
			begin, end := m[2*i+2], m[2*i+3]
			if begin < 0 {
				continue
			}
			if (begin == 0 || rest[begin-1] == '/') && strings.ContainsAny((rest + "/")[end:end+1], "./") {
				sure[name] = true
			}
			if splits[name] != "" {
				continue
			}
			if splits[name] = root + rest[:end]; !strings.HasPrefix(rest[end:], "/") {
				splits[name] += "*"
			}
		}
	}
	if len(splits) < 2 || others && len(sure) < 2 {
		return nil
	}
	return splits
}
