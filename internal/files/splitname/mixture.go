package splitname

import (
	"slices"
	"strings"
	"sync"
)

// Mixture detects paths that suggest both training data and held-out data. Their names must have the
// same other words, so seg_train matches seg_test, but train doesn't match test_tube.
// The zero value is ready, and is safe for concurrent use.
type Mixture struct {
	mu    sync.Mutex
	paths map[kind]string // the latest of each kind, up to the element that names its split
	found bool
}

type kind struct {
	isTraining bool
	otherWords string
}

// Add records a slash-separated path, whose outermost element with a split decides. For the first
// path that completes a pair, it returns that pair.
func (m *Mixture) Add(path string) (training, heldOut string, found bool) {
	end := -1
	for element := range strings.SplitSeq(path, "/") {
		end += 1 + len(element)
		if k, ok := kindOf(element); ok {
			return m.add(k, path[:end])
		}
	}
	return "", "", false
}

func (m *Mixture) add(k kind, path string) (training, heldOut string, found bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.found {
		return "", "", false
	}
	if m.paths == nil || len(m.paths) == maxKinds {
		m.paths = map[kind]string{}
	}
	m.paths[k] = path
	training, heldOut = m.paths[kind{true, k.otherWords}], m.paths[kind{false, k.otherWords}]
	m.found = training != "" && heldOut != ""
	return training, heldOut, m.found
}

// maxKinds bounds the memory if each sample has a name such as train_4fa9c.
const maxKinds = 1024

// kindOf describes a name with exactly one split, such as val2017, seg_test, testset.csv or trainA.
func kindOf(name string) (k kind, ok bool) {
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

// HasAny reports whether a name has a keyword of any split.
func HasAny(name string) bool {
	return slices.ContainsFunc(Words(name), func(word string) bool { return Keywords[word] != "" })
}
