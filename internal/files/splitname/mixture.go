package splitname

import (
	"slices"
	"strings"
	"sync"
)

// Mixture detects when a set of paths appears to include both training data and held-out data. Apart from the split
// keyword, the two names must have the same words: seg_train pairs with seg_test, but train does not pair with
// test_tube. The zero value is ready to use. It is safe for concurrent use.
type Mixture struct {
	mu    sync.Mutex
	paths map[splitKey]string // the latest path for each key, cut after the element that names the split
	found bool
}

type splitKey struct {
	isTraining bool
	otherWords string
}

// Add records a slash-separated path, classified by its first element that names a split. The first time that a
// training path and a held-out path form a pair, it returns both, with found set to true.
func (m *Mixture) Add(path string) (training, heldOut string, found bool) {
	return m.addPath(path, false)
}

// AddDirs is like Add for a path of directories, but also looks below a directory whose name has other words beside the
// keyword. So it finds eval_suite/train and eval_suite/test.
func (m *Mixture) AddDirs(path string) (training, heldOut string, found bool) {
	return m.addPath(path, true)
}

func (m *Mixture) addPath(path string, looksBelow bool) (training, heldOut string, found bool) {
	end := -1
	for element := range strings.SplitSeq(path, "/") {
		end += 1 + len(element)
		if k, ok := parseSplitName(element); ok {
			if training, heldOut, found = m.add(k, path[:end]); found || !looksBelow || k.otherWords == "" {
				return training, heldOut, found
			}
		}
	}
	return "", "", false
}

// NamesOneSplit reports whether a file or directory name contains exactly one split keyword, in the forms that [Mixture]
// recognizes.
func NamesOneSplit(name string) bool {
	_, ok := parseSplitName(name)
	return ok
}

func (m *Mixture) add(k splitKey, path string) (training, heldOut string, found bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.found {
		return "", "", false
	}
	if m.paths == nil || len(m.paths) == maxKeys {
		m.paths = map[splitKey]string{}
	}
	m.paths[k] = path
	training, heldOut = m.paths[splitKey{true, k.otherWords}], m.paths[splitKey{false, k.otherWords}]
	m.found = training != "" && heldOut != ""
	return training, heldOut, m.found
}

// maxKeys bounds memory use when every sample has a distinct name, such as train_4fa9c.
const maxKeys = 1024

// parseSplitName classifies a file or directory name such as val2017, seg_test, testset.csv or trainA. ok is false
// unless the name contains exactly one split keyword.
func parseSplitName(name string) (k splitKey, ok bool) {
	splits := 0
	others := slices.DeleteFunc(Words(name), func(word string) bool {
		for _, suffix := range []string{"", "set", "data", "list", "a", "b"} {
			if stem, ok := strings.CutSuffix(word, suffix); ok && Keywords[stem] != "" {
				k.isTraining = Keywords[stem] == "train"
				splits++
				return true
			}
		}
		return false
	})
	k.otherWords = strings.Join(others, " ")
	return k, splits == 1
}

// HasAny reports whether name contains a keyword for any split.
func HasAny(name string) bool {
	return slices.ContainsFunc(Words(name), func(word string) bool { return Keywords[word] != "" })
}
