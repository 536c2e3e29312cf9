package cli

import (
	"fmt"
	"unicode/utf8"
)

// ScreenWidth is the number of columns that output should fit in.
const ScreenWidth = 80

// Truncate shortens text to width characters, of which the last is an ellipsis.
func Truncate(text string, width int) string {
	if utf8.RuneCountInString(text) <= width {
		return text
	}
	return string([]rune(text)[:max(width-1, 0)]) + "…"
}

// Count formats a number of things: 1 file, 2 files.
func Count(n int, what string) string {
	if n != 1 {
		what += "s"
	}
	return fmt.Sprint(n, " ", what)
}
