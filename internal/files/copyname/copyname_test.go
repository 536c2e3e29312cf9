package copyname

import (
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestOriginal(t *testing.T) {
	for _, c := range []struct {
		name, want string
		saysCopy   bool
	}{
		{"train (1).csv", "train.csv", false}, {"train(12).csv", "train.csv", false}, {"train 2.csv", "train.csv", false},
		{"a (1).tar.gz", "a.tar.gz", false}, {"a.csv (1).gz", "a.csv.gz", false}, {"St. Bernard (1)", "St. Bernard", false},
		{"chats copy.jsonl", "chats.jsonl", true}, {"chats copy 2.jsonl", "chats.jsonl", true}, {"oak - Copy", "oak", true},
		{"oak - Copy (2)", "oak", true}, {"oak (copy)", "oak", true}, {"Copy of a.csv", "a.csv", true},
		{"Eiche - Kopie", "Eiche", true}, {"дуб — копия", "дуб", true}, {"猫のコピー.jpg", "猫.jpg", true},
		{"photocopy", "", false}, {"copy", "", false}, {"(1).jpg", "", false}, {"sales 2024.csv", "", false}, {"red oak", "", false}, {"", "", false},
	} {
		if got, saysCopy := Original(c.name); got != c.want || got != "" && saysCopy != c.saysCopy {
			t.Errorf("Original(%q) = %q, %v; want %q, %v", c.name, got, saysCopy, c.want, c.saysCopy)
		}
	}
}
