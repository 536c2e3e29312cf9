package cli

import (
	"fmt"
	"unicode/utf8"
)

// ScreenWidth is the number of columns that output should fit in.
const ScreenWidth = 80

// Truncate limits text to width characters. If text is too long, the result ends with an ellipsis.
func Truncate(text string, width int) string {
	if utf8.RuneCountInString(text) <= width {
		return text
	}
	return string([]rune(text)[:max(width-1, 0)]) + "…"
}

// Count formats n followed by the singular or plural of noun, as in "1 file" or "2 files".
func Count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}
