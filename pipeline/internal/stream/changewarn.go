package stream

import (
	"fmt"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// change holds the findings of a check that decide which warning the user gets.
type change struct {
	isNew        bool // some lane gives other rows than its bookmarks say
	isUnrecorded bool // such a lane has bookmarks without records
	isNearby     bool // the bookmarks of some rank or step are missing, so lanes resume only approximately
}

const namesItsInputs = "names its inputs: with the key __input__ in a batched transform of Python, or with Rows.SetInputs in Go"

// warnOfChange tells the user how a changed stream continues, and whether its jumps lose or repeat
// documents.
func (s *Stream) warnOfChange(st bookmark.Start, jumps []*jump, c change) {
	const differs = "%s gives other rows than before, since its transform, its packed length or a file has changed. %s. From now on, an exact resume needs the saved positions of all ranks"
	switch {
	case c.isNearby:
		s.Options.Warn(fmt.Sprintf("%s has changed in this run, and the saved position doesn't tell where each lane is. The lanes go on near the right place, so documents may repeat or be missed. To go on exactly, resume from the saved positions of all ranks", s.name))
	case c.isUnrecorded:
		s.Options.Warn(fmt.Sprintf(differs, s.name, "An earlier release has saved the position, so a lane leaves out the rest of its current window, and in a mixture some rows after it. If that window ends its pass, the next pass begins"))
	case c.isNew:
		s.Options.Warn(fmt.Sprintf(differs, s.name, "The lanes go on with the stored rows that haven't come. They may leave out the rest of some, and the counts of what was consumed say how many"))
	}
	var omitted bookmark.Losses
	skipped := st.Skipped
	for _, j := range jumps {
		if j != nil {
			omitted = omitted.Plus(j.omitted)
			skipped = skipped || j.skipped && !c.isNearby
		}
	}
	if omitted.Uncounted > 0 && !c.isNearby {
		s.Options.Warn(fmt.Sprintf("%s: some lanes leave out the rest of their current windows, since the saved position doesn't say what has come of them. If such a window ends its pass, the next pass begins", s.name))
	}
	if omitted.LeftOut > 0 {
		s.Options.Warn(fmt.Sprintf("%s: the lanes of this rank leave out %d documents, since the saved position had no room to name them. That takes least room if the transform %s", s.name, omitted.LeftOut, namesItsInputs))
	}
	if skipped {
		s.Options.Warn(fmt.Sprintf("%s has changed, so the skipped steps have other documents than before the change, and documents that they had then may return. To keep certain ones out, let the transform drop them", s.name))
	}
}
