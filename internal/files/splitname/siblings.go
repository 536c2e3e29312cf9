package splitname

import (
	"slices"
	"strings"
	"unicode"
)

// A Slot is the place of a split keyword in a name. The keyword may be part of a longer word, as in testset.csv, or an
// accident, as in latest.csv, so a slot alone says nothing about the name's split.
type Slot struct {
	Before, Keyword, After string // the name, in its original case
}

// Split returns the split that the slot's keyword denotes.
func (s Slot) Split() string { return Keywords[strings.ToLower(s.Keyword)] }

// keywordsByLength lists the keys of Keywords, with each before those that it begins with.
var keywordsByLength = []string{"evaluation", "validation", "training", "testing", "train", "valid", "eval", "t10k", "test", "dev", "val"}

// Slots returns every place in name that contains a split keyword, from left to right. It finds only the longest keyword
// at each place.
func Slots(name string) (slots []Slot) {
	for at := 0; at < len(name); at++ {
		if first := name[at] | 0x20; first != 't' && first != 'v' && first != 'e' && first != 'd' {
			continue
		}
		for _, keyword := range keywordsByLength {
			if end := at + len(keyword); end <= len(name) && strings.EqualFold(name[at:end], keyword) {
				slots = append(slots, Slot{name[:at], name[at:end], name[end:]})
				if keyword != "eval" { // the keyword of imagevalset is val
					at = end - 1
				}
				break
			}
		}
	}
	return slots
}

// Replace returns the slot's name with keyword in place of its own, in the same case.
func (s Slot) Replace(keyword string) string {
	switch s.Keyword {
	case strings.ToLower(s.Keyword):
	case strings.ToUpper(s.Keyword):
		keyword = strings.ToUpper(keyword)
	default:
		keyword = strings.ToUpper(keyword[:1]) + keyword[1:]
	}
	return s.Before + keyword + s.After
}

// TrainingNames returns the names that the training sibling of the file or directory name may have, the likeliest first.
// For example, val2017 gives train2017, and TestData.csv gives TrainData.csv and TrainingData.csv. The result is empty if
// name has no validation or test keyword, or has a training keyword too.
//
// Since latest gives latrain, name counts as held out only if one of the results exists.
func TrainingNames(name string) (names []string) {
	if Has(name, "train") {
		return nil
	}
	for _, keyword := range []string{"train", "training"} {
		for _, slot := range Slots(name) {
			if slot.Split() == "train" {
				continue
			}
			names = append(names, slot.Replace(keyword))
			if slot.After = trimVariant(slot.After); !slices.Contains(names, slot.Replace(keyword)) {
				names = append(names, slot.Replace(keyword))
			}
		}
	}
	return names
}

// trimVariant removes the letter a or b from the start of the text after a keyword, if it ends the word. Such a letter
// distinguishes two held-out sets, as in eng.testa and eng.testb.
func trimVariant(after string) string {
	isLetter := func(i int) bool {
		return i < len(after) && (after[i] >= 0x80 || 'a' <= after[i]|0x20 && after[i]|0x20 <= 'z')
	}
	if isLetter(0) && after[0]|0x20 <= 'b' && !isLetter(1) {
		return after[1:]
	}
	return after
}

// Places returns keys that describe the slot's name without its keyword. Two names have their keywords in the same place
// if they share a key. Digits, case and the extension are ignored, and so is the difference between generic words, as in
// trainset and TestData.
func (s Slot) Places() []string {
	letters := func(text string) string { return strings.Join(Words(text), "") }
	after, _, _ := strings.Cut(trimVariant(s.After), ".")
	places := []string{letters(s.Before) + "*" + letters(after)}
	if slices.Contains(stopWords, strings.ToLower(firstWord(s.After))) {
		prefix := s.Before[len(strings.TrimRightFunc(s.Before, unicode.IsLetter)):]
		places = append(places, strings.ToLower(prefix)+"*")
	}
	return places
}

// firstWord returns the ASCII letters at the start of text, up to a change from lower to upper case.
func firstWord(text string) string {
	isLower := func(i int) bool { return i >= 0 && 'a' <= text[i] && text[i] <= 'z' }
	for i := range len(text) {
		isUpper := 'A' <= text[i] && text[i] <= 'Z'
		if !isLower(i) && (!isUpper || isLower(i-1)) {
			return text[:i]
		}
	}
	return text
}

// Denoted returns the split that name denotes, if it consists of one keyword, generic words and numbers, like val2017,
// train_images or TestSet. Otherwise it returns "".
func Denoted(name string) string {
	words := slices.DeleteFunc(Words(name), func(word string) bool { return slices.Contains(stopWords, word) })
	if len(words) != 1 {
		return ""
	}
	slots := Slots(words[0])
	if len(slots) == 0 || slots[0].Before != "" {
		return ""
	}
	if rest := slots[0].After; rest != "" && !slices.Contains(stopWords, rest) {
		return ""
	}
	return slots[0].Split()
}
