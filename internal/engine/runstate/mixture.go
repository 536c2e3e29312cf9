package runstate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/engine/view"
)

// This file resumes a run over a mixture, which draws rows from several sources by weight. It compares the saved
// state (r.saved) with the state that a new run would have (r.current), and builds the state to resume with (r.result).
// The run resumes at position r.resumeAt. That is normally where it was saved, but a program can rewind it to an
// earlier one.
//
// The history of a mixture is a list of stages: periods with fixed sources, weights and epoch length. A component is
// one source's entry in a stage. If the mixture has changed, the result gets a new stage.
//
// A source has two numbers. i is its index in the current mixture, and id is its index in State.Sources, which lists
// every source that the run has ever had. If the mixture [web, code] becomes [code, math], then code has i 0 and
// id 1, and math has i 1 and id 2.

// resumeMixture checks a mixture of datasets against the checkpoint, and stores the state to resume with in r.result.
func (r *reconciler) resumeMixture() error {
	ids, err := r.matchSourceIDs()
	if err != nil {
		return err
	}
	// Start from a copy of the saved state. If the last stage began in epoch 5, say, and the program has rewound the
	// run to epoch 3, the copy drops the history: it has only the last stage, as if that had applied from the start.
	// It also drops Source.Grown, which records the stages at which rows were appended to a source.
	r.result.State = r.saved.cloneAt(r.resumeAt)
	if err := r.restartReplacedSources(ids); err != nil {
		return err
	}
	if err := r.updateSources(ids); err != nil {
		return err
	}
	stage := r.currentStage(ids)
	r.recordMixtureChanges(stage)
	r.updateHistory(stage)
	if !r.atStartOfRun() && r.streamingBatchSizeChanged() {
		r.warnInexact("the global batch size has changed, which changes the order in which the mixture's sources are " +
			"streamed; some rows may be repeated before all rows have been read")
	}
	return r.checkStreamingUnchanged()
}

// atStartOfRun reports whether training resumes at the very beginning of epoch 0.
func (r *reconciler) atStartOfRun() bool { return r.resumeAt == EpochPosition{} }

// isNewSource reports whether the source with the given ID is absent from the checkpoint.
func (r *reconciler) isNewSource(id int) bool { return id >= len(r.saved.Sources) }

// restartReplacedSources gives a new ID to each source whose files were replaced, so that it starts from its first row.
// ids[i] is the ID of the i'th source in the current mixture. The new IDs in it stay in ascending order.
func (r *reconciler) restartReplacedSources(ids []int) error {
	nextID := len(r.saved.Sources)
	for i, id := range ids {
		if !r.isNewSource(id) {
			isReplaced, err := r.isReplaced(i, id)
			if err != nil {
				return err
			}
			if !isReplaced {
				continue
			}
			r.result.Sources[id].ReplacedBy = nextID
		}
		ids[i] = nextID
		nextID++
	}
	return nil
}

// updateSources validates and updates the sources that are in the checkpoint, and appends new ones to r.result.
// ids[i] is the ID of the i'th source in the current mixture.
func (r *reconciler) updateSources(ids []int) error {
	for i, id := range ids {
		if r.isNewSource(id) {
			r.addSource(i)
		} else if err := r.resumeSource(i, id); err != nil {
			return err
		}
	}
	return nil
}

// addSource appends the i'th source of the current mixture to r.result as a new source. It warns if the same data
// appears in the checkpoint under a different name or position.
func (r *reconciler) addSource(i int) {
	source := r.current.Sources[i]
	r.result.Sources = append(r.result.Sources, source)
	for id, old := range r.saved.Sources {
		sameReleasedFiles := old.Files.Count > 0 && slices.Equal(old.Paths, source.Paths) && !old.Files.differsFrom(r.datasets[i].Set)
		sameFiles := old.hasSameFiles(source) || sameReleasedFiles
		if sameFiles && old.ReplacedBy == 0 && slices.Equal(old.Facts, source.Facts) {
			r.warnInexact("%s is treated as a new source and starts from its first row, "+
				"although it appears to be the source that was saved as %s; "+
				"to continue where that source left off, restore its original name or position",
				source.label(i), old.label(id))
			return
		}
	}
}

// currentStage returns a Stage (a period with fixed mixture settings) that starts at the resume position and uses the
// current sources and weights. ids[i] is the ID of the i'th source.
func (r *reconciler) currentStage(ids []int) Stage {
	stage := r.current.lastStage()
	stage.Epoch, stage.Position = r.resumeAt.Epoch, r.resumeAt.Position
	stage.Components = slices.Clone(stage.Components)
	for i, id := range ids {
		stage.Components[i].ID = id
		// A nested mixture keeps its saved lanes (parallel sequences of shards), because its own sources may be in
		// the middle of an epoch.
		isNestedMixture := r.datasets[i].Sources() != nil
		if isNestedMixture && !r.isNewSource(id) {
			stage.Components[i].Lanes = r.saved.latestSourceSettings(id).Lanes
		}
	}
	return stage
}

// recordMixtureChanges records how the current sources, weights and epoch length differ from those in the checkpoint.
func (r *reconciler) recordMixtureChanges(current Stage) {
	before := r.saved.lastStage()
	if before.Alone {
		r.recordChange("the dataset has changed from a single source to a mixture")
		return
	}
	// A source whose files were replaced has a new ID, but is neither added nor removed.
	before.Components = slices.Clone(before.Components)
	for i, component := range before.Components {
		before.Components[i].ID = cmp.Or(r.result.Sources[component.ID].ReplacedBy, component.ID)
	}
	var kept []int // the old indexes of the sources that remain, in their new order
	for _, component := range current.Components {
		if oldIndex := before.componentIndex(component.ID); oldIndex >= 0 {
			kept = append(kept, oldIndex)
		} else {
			r.recordChange("%s was added to the mixture", r.result.Sources[component.ID].label(component.ID))
		}
	}
	for _, component := range before.Components {
		if current.componentIndex(component.ID) < 0 {
			r.recordChange("%s was removed from the mixture", r.result.Sources[component.ID].label(component.ID))
		}
	}
	if !slices.IsSorted(kept) {
		r.recordChange("the order of the sources has changed")
	}
	r.result.Changes = append(r.result.Changes, before.mix().Changes(current.mix())...)
}

// updateHistory appends the current mixture settings to the run's history if anything has changed since the
// checkpoint. If no samples have been read yet, they replace the history instead.
func (r *reconciler) updateHistory(current Stage) {
	hasChanged := len(r.result.Changes) > 0
	switch {
	case r.atStartOfRun() && (hasChanged || r.streamingBatchSizeChanged()): // start over as a new run
		r.result.State = r.current
	case hasChanged:
		r.result.Stages = append(r.result.Stages, current)
	default:
		// Nothing has changed, so the whole saved history is valid, even if the run was rewound. The result began
		// as a rewound copy, which may lack the earlier stages and Source.Grown, so restore both.
		r.result.Stages = r.saved.Stages
		for id, source := range r.saved.Sources {
			r.result.Sources[id].Grown = source.Grown
		}
	}
}

// streamingBatchSizeChanged reports whether the checkpoint uses a streaming sampling order and the global batch size
// has changed since it was saved.
func (r *reconciler) streamingBatchSizeChanged() bool {
	return r.savedStreamingBatchSize() > 0 && r.savedStreamingBatchSize() != r.data.Global
}

// savedStreamingBatchSize returns the global batch size recorded in the checkpoint's streaming sampling order, or 0
// if no active source uses such an order.
func (r *reconciler) savedStreamingBatchSize() int {
	for _, component := range r.saved.lastStage().Components {
		batch := r.saved.Sources[component.ID].Order.Global // 0 unless the order is a streaming one
		if batch > 0 && component.Weight > 0 {
			return batch
		}
	}
	return 0
}

// checkStreamingUnchanged returns an error if the user switches to or from a streaming sampling order in a run whose
// mixture settings have ever changed. Streaming orders choose among datasets differently, so the rows consumed under
// the earlier settings would be miscounted.
func (r *reconciler) checkStreamingUnchanged() error {
	usesOrder := func(source view.Source) bool {
		// A source that draws its rows by weight ignores the user's sampling order, and has no OrderedSets.
		return source.Weight > 0 && len(source.OrderedSets()) > 0
	}
	wantsStreaming := strings.HasPrefix(r.data.Order, "streaming")
	isStreaming := wantsStreaming && slices.ContainsFunc(r.datasets, usesOrder)
	wasStreaming := r.savedStreamingBatchSize() > 0
	switch {
	case len(r.result.Stages) <= 1 || isStreaming == wasStreaming:
		return nil
	case wantsStreaming && (wasStreaming || r.savedReadsOnlyWeightedSources()):
		return fmt.Errorf("with a streaming sampling order, a mixture cannot change to or from reading only weighted sources; "+
			"either both runs or neither must read a source that is not weighted; %w", ErrMismatch)
	}
	return fmt.Errorf("cannot switch a mixture's sampling order to or from \"streaming\" when resuming; %w", ErrMismatch)
}

// savedReadsOnlyWeightedSources reports whether no active source of the checkpoint uses the user's sampling order, in
// which case the checkpoint does not say what that order was.
func (r *reconciler) savedReadsOnlyWeightedSources() bool {
	return !slices.ContainsFunc(r.saved.lastStage().Components, func(c Component) bool {
		return c.Weight > 0 && r.saved.Sources[c.ID].Order.usesUserOrder()
	})
}
