package streamstate

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/engine/endless"
)

// This file changes the number of lanes of a stream when a run resumes. A lane is one of the independent sequences of
// rows that a stream is divided into. A slot is a fixed part of the global batch, which takes its rows from the lanes.
//
// A change takes two steps, which both modify r, the state with which the run resumes. updateLanes records the new
// number in r.Sources. applyLaneChanges then describes the change in a new stage (a period with fixed settings). That
// stage restarts the stream's row numbers, and may split each slot into several.

// updateLanes applies the user's requested number of lanes (parallel readers) to the resumed stream in component. If
// the number cannot be changed now, it records a warning and keeps the checkpoint's value.
func (r *ResumedRun) updateLanes(cfg RunConfig, component Component) {
	saved := &r.Sources[component.ID]
	requested := component.Stream().Lanes
	lanes := min(requested, len(component.Files)) // each lane needs a file
	if lanes == 0 || lanes == saved.Lanes {       // unspecified or unchanged
		return
	}
	advice := cfg.LaneChangeAdvice(component.ID) // "" if the number may change now
	if advice != "" {
		r.Warnings.Notes = append(r.Warnings.Notes, fmt.Sprintf("%s continues to use the %d stream lanes from the saved state "+
			"instead of the requested %d; to change the number of lanes, %s", component.Label(), saved.Lanes, requested, advice))
		return
	}
	saved.EarlierLanes = saved.LaneCountHistory() // appends the saved number to the history
	saved.Lanes = lanes
}

// applyLaneChanges finds the streams whose number of lanes (parallel readers) has changed since the checkpoint, and
// returns a copy of stage that restarts them. saved holds the checkpoint's sources. If necessary, it also splits the
// global batch into more parts, updating r.Slots.
func (r *ResumedRun) applyLaneChanges(cfg RunConfig, saved []Source, stage endless.Stage) endless.Stage {
	var changedIDs []int
	for id := range saved {
		if r.Sources[id].Lanes != saved[id].Lanes {
			changedIDs = append(changedIDs, id)
		}
	}
	factor := r.slotMultiplier(cfg, changedIDs)
	newSlots := r.Slots * factor
	stage.Restarts = changedIDs
	// Until a stream is restarted, its files are divided among the run's initial slots. So if the run now has more
	// slots than that, also restart the streams that this resume adds.
	if newSlots > r.initialSlots() {
		firstAddedID := len(saved)
		for id := firstAddedID; id < len(r.Sources); id++ {
			if isStream := r.Sources[id].Lanes > 0; isStream {
				stage.Restarts = append(stage.Restarts, id)
			}
		}
	}
	if factor > 1 {
		stage.Split = factor
	}
	r.Slots = newSlots
	return stage
}

// slotMultiplier returns the factor by which to multiply the number of slots (partitions of the global batch) after the
// streams in changedIDs change their number of lanes (parallel readers). Ranks divide work by slot, so extra lanes help
// only if there are enough slots.
//
// It picks the smallest factor that divides the slots evenly among the lanes, while leaving each slot at least one
// row. For example, 4 slots and 16 lanes need a factor of 4.
func (r *ResumedRun) slotMultiplier(cfg RunConfig, changedIDs []int) int {
	slotsDivideBatch := cfg.Global%r.Slots == 0
	isSuitable := func(slots int) bool {
		if slotsDivideBatch && cfg.Global%slots != 0 { // the slots must keep dividing the global batch
			return false
		}
		for _, id := range changedIDs {
			if slots%r.Sources[id].Lanes != 0 {
				return false
			}
		}
		return true
	}
	factor := 1
	for factor < cfg.Global/r.Slots && !isSuitable(r.Slots*factor) {
		factor++
	}
	return factor
}
