package streamstate

import (
	"github.com/shardfeed/shardfeed/internal/engine/endless"
	"github.com/shardfeed/shardfeed/internal/engine/runstate"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file starts a new run with streams and builds its sampling order. Streams may be mixed with indexed datasets,
// whose number of rows is known.
//
// A stream is divided into lanes, which are independent sequences of rows. The global batch is divided into slots,
// which take rows from the lanes. A resume may add slots, but the order of an indexed dataset is always built for the
// run's initial number (initialSlots). A stage is a period of the run with fixed weights and epoch length.

// RunConfig holds a pipeline's current dataset and the options that determine its sampling order.
type RunConfig struct {
	runstate.Data
	DropLast bool
	// LaneChangeAdvice returns "" if the number of lanes of a saved source may be changed now. Otherwise it returns
	// advice on how to make that possible. Only State.Resume calls it.
	LaneChangeAdvice func(id int) string
}

// Run combines a training run's checkpointed State with the data sources that are currently open.
type Run struct {
	State
	Components []Component // in the order of the mixture
}

// Component is one open data source in a run's mixture. ID is its index in State.Sources.
type Component struct {
	view.Source
	ID int
	// These fields are set only for a stream: see stream.Order.
	Files  []storage.StreamFile // includes the files that have gone missing since the run began
	Folder string
}

// New returns the initial state of a training run over the dataset in cfg.
func New(cfg RunConfig) (Run, error) {
	r := Run{State: State{Slots: chooseSlots(cfg)}}
	for _, source := range cfg.Sources() {
		if err := r.addSource(cfg, source); err != nil {
			return r, err
		}
	}
	r.Length = cfg.epochLength()
	r.Stages = []endless.Stage{r.stageFromConfig(cfg)}
	return r, nil
}

// addSource registers source with the run under the next free ID. It appends the description to be checkpointed to
// r.Sources, and the open source to r.Components.
func (r *Run) addSource(cfg RunConfig, source view.Source) (err error) {
	added := Source{Name: source.Name, Path: pathOf(source), fingerprint: source.Fingerprint().Source}
	component := Component{Source: source, ID: len(r.Sources)}
	if s := source.Stream(); s != nil {
		component.Folder = commonFolder(s.Files())
		component.Files = makeNamesRelative(component.Folder, s.Files())
		// To fill its rows, packing may merge shuffle windows, unless the user has chosen a window size.
		added.FullRows = s.Packed() && s.Window == 0
		added.Lanes = cfg.chooseLanes(source, r.Slots)
		// The more sources there are, the less space each file list digest gets.
		added.Digest = newFileListDigest(component.Files, cellsPerDigest(len(cfg.Sources())))
		added.Digest.Folder = component.Folder
	} else {
		// An indexed dataset has lanes only with the order "streaming:auto". Save them, so that a resume uses the same.
		added.AutoLanes = cfg.indexedSourceConfig(source, r.initialSlots()).ChooseLanes()
	}
	if added.Properties, err = cfg.describeSource(source, r.initialSlots(), added.AutoLanes, ""); err != nil {
		return err
	}
	r.Sources = append(r.Sources, added)
	r.Components = append(r.Components, component)
	return nil
}

// epochLength returns the number of rows per epoch before DropLast is applied, or 0 if the dataset is endless.
func (cfg RunConfig) epochLength() int {
	if cfg.Set.Endless() {
		return 0
	}
	return cfg.Set.Len()
}

// stageFromConfig returns a stage (a period of the run with fixed settings) that has the current mixture weights and
// epoch length. The caller sets its start position. With DropLast, the epoch length is rounded down to whole batches,
// and the leftover rows are read in the next epoch.
func (r *Run) stageFromConfig(cfg RunConfig) endless.Stage {
	s := endless.Stage{Length: cfg.Set.Len(), Weights: make([]int, len(r.Sources))}
	if cfg.DropLast && !cfg.Set.Endless() && s.Length >= cfg.Global {
		s.Length -= s.Length % cfg.Global
	}
	for _, component := range r.Components {
		s.Weights[component.ID] = component.Weight
	}
	return s
}

// Order builds the run's sampling order. The order has an entry for every source ID, including sources that have been
// removed.
func (r Run) Order(cfg RunConfig) (_ *endless.Order, err error) {
	o := &endless.Order{Name: r.encode(), Slots: r.Slots, Global: cfg.Global, Stages: r.Stages}
	for _, source := range r.Sources {
		o.Sources = append(o.Sources, endless.Source{Lanes: source.Lanes})
	}
	first := 0 // the current sources get consecutive ranges of sample numbers
	for _, component := range r.Components {
		source := &o.Sources[component.ID]
		source.First = first
		first += component.Rows()
		if component.Stream() != nil || component.Weight == 0 {
			continue
		}
		// An indexed dataset that is being read needs a sampling order of its own.
		indexed := cfg.indexedSourceConfig(component.Source, r.initialSlots())
		if source.Order, err = indexed.BuildOrder(r.Sources[component.ID].AutoLanes); err != nil {
			return nil, err
		}
	}
	return o, o.Validate()
}

// indexedSourceConfig returns the sampler settings for source, a random-access dataset that is mixed with streams.
// slots is the number of partitions of the global batch. It serves as the source's batch size, because every partition
// draws from the source.
func (cfg RunConfig) indexedSourceConfig(source view.Source, slots int) runstate.Data {
	return runstate.Data{Set: source.Set, Order: cfg.Order, Global: slots, World: min(cfg.World, slots)}
}
