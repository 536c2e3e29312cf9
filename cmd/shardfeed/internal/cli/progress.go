package cli

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/shardfeed/shardfeed/internal/base/printable"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// When standard error is not a terminal, progress is first logged after firstLogDelay, and then every logInterval.
const firstLogDelay, logInterval = 10 * time.Second, 30 * time.Second

// ProgressBar shows progress on a single line if standard error is a terminal. Otherwise it logs a line periodically.
// The zero value is ready to use with Show.
type ProgressBar struct {
	Format string // format string used by Set; its arguments are done and total

	startTime   time.Time
	initialDone int       // value of done in the first call to Set, which includes work from earlier runs
	lastDrawn   time.Time // when the line was last drawn; zero if it has been cleared
	drawnWidth  int       // the number of characters in the line on the screen
	nextLogTime time.Time // when to log next if standard error is not a terminal
}

// Set shows that done out of total items are complete, with an estimate of the remaining time.
func (b *ProgressBar) Set(done, total int) {
	if b.startTime.IsZero() {
		b.startTime, b.initialDone = time.Now(), done
	}
	if done == b.initialDone {
		return
	}
	left := time.Since(b.startTime).Seconds() * float64(total-done) / float64(done-b.initialDone)
	b.Show(fmt.Sprintf(b.Format+", %.0f s left", done, total, left))
}

// Show replaces the progress text with line. It redraws at most ten times per second.
func (b *ProgressBar) Show(line string) {
	if time.Since(b.lastDrawn) < 100*time.Millisecond {
		return
	}
	if !term.IsTerminal(int(os.Stderr.Fd())) {
		b.log(line)
		return
	}
	b.lastDrawn = time.Now()
	b.overwrite(Truncate(printable.Line(line), ScreenWidth-1))
}

// overwrite replaces the terminal's current line with text. It pads with spaces, because Windows' classic console would
// print an escape sequence.
func (b *ProgressBar) overwrite(text string) {
	width := utf8.RuneCountInString(text)
	fmt.Fprint(os.Stderr, "\r", text, strings.Repeat(" ", max(0, b.drawnWidth-width)))
	b.drawnWidth = width
}

func (b *ProgressBar) log(line string) {
	now := time.Now()
	if b.nextLogTime.IsZero() {
		b.nextLogTime = now.Add(firstLogDelay)
	} else if !now.Before(b.nextLogTime) {
		b.nextLogTime = now.Add(logInterval)
		Logf("%s", printable.Line(line))
	}
}

// Clear erases the progress line so that other output can be printed. The next call to Set or Show redraws it.
func (b *ProgressBar) Clear() {
	b.nextLogTime = time.Time{}
	if !b.lastDrawn.IsZero() {
		b.overwrite("")
		fmt.Fprint(os.Stderr, "\r")
		b.lastDrawn = time.Time{}
	}
}

// ShowProgress installs callbacks in opts that print progress, skipped rows and warnings. An existing opts.Warn is
// kept. Call done to erase the progress line once the dataset is open.
func ShowProgress(cmd *cobra.Command, opts *storage.Options) (done func()) {
	var mu sync.Mutex
	var bar ProgressBar
	withLock := func(f func()) {
		mu.Lock()
		defer mu.Unlock()
		f()
	}
	opts.Skipped = func(err error) { Logf("skipping %s", TranslateMessage(cmd, err.Error())) }
	if opts.Warn == nil {
		opts.Warn = func(message string) {
			withLock(func() {
				bar.Clear()
				Warn(cmd, message)
			})
		}
	}
	opts.Progress = func(p storage.Progress) { withLock(func() { bar.Show(formatProgress("reading", p)) }) }
	opts.Stalled = func(p storage.Progress, over bool) {
		if over {
			withLock(bar.Clear)
		} else {
			withLock(func() { bar.Show(formatProgress("waiting for data", p)) })
		}
	}
	return func() { withLock(bar.Clear) }
}

// formatProgress formats p as a status line that starts with activity. The source path comes last, because long lines
// are truncated.
func formatProgress(activity string, p storage.Progress) string {
	if p.Waiting != "" && p.Bytes == 0 {
		return "waiting: " + p.Waiting
	}
	var facts []string
	add := func(format string, args ...any) { facts = append(facts, fmt.Sprintf(format, args...)) }
	fraction := float64(p.Done) / float64(max(p.Parts, 1))
	if p.TotalBytes > 0 {
		fraction = float64(p.Bytes) / float64(p.TotalBytes)
		add("%s of %s", disk.FormatSize(p.Bytes), disk.FormatSize(p.TotalBytes))
	} else if p.Bytes > 0 {
		add("%s", disk.FormatSize(p.Bytes))
	}
	if p.Bytes > 0 && p.Elapsed > 0 {
		add("%s/s", disk.FormatSize(int64(float64(p.Bytes)/p.Elapsed.Seconds())))
	}
	if left := p.Elapsed.Seconds() * (1 - fraction) / fraction; left > 0 && left < 1e8 {
		add("%v left", time.Duration(max(1, left+0.5))*time.Second)
	} else if p.Elapsed > 0 {
		add("%v so far", p.Elapsed.Round(time.Second))
	}
	if p.Parts > 1 {
		add("%d of %d parts", p.Done, p.Parts)
	}
	if p.Rows > 0 {
		add("%d rows", p.Rows)
	}
	return activity + ": " + strings.Join(append(facts, p.Source), ", ")
}
