package sampler

import "fmt"

// Tail says how an epoch ends if its samples don't divide evenly among the
// ranks.
type Tail int

const (
	Pad    Tail = iota // repeat samples from the start of the order, as PyTorch does
	Drop               // leave out the last samples
	Uneven             // read every sample once: some ranks read one more than others
)

var tails = [...]string{"pad", "drop", "uneven"}

func (t Tail) valid() bool { return t >= 0 && int(t) < len(tails) }

// String returns "pad", "drop" or "uneven".
func (t Tail) String() string {
	if !t.valid() {
		return fmt.Sprintf("Tail(%d)", int(t))
	}
	return tails[t]
}

// ParseTail returns the Tail with the given name.
func ParseTail(name string) (Tail, error) {
	for t, s := range tails {
		if s == name {
			return Tail(t), nil
		}
	}
	return 0, fmt.Errorf("sampler: invalid tail %q: must be pad, drop or uneven "+
		"(this option sets how to handle the samples left over at the end of an epoch)", name)
}

// MarshalText returns the name of the tail.
func (t Tail) MarshalText() ([]byte, error) {
	if !t.valid() {
		return nil, fmt.Errorf("sampler: invalid tail %v: must be Pad, Drop or Uneven "+
			"(this option sets how to handle the samples left over at the end of an epoch)", t)
	}
	return []byte(tails[t]), nil
}

// UnmarshalText sets t to the tail with the given name.
func (t *Tail) UnmarshalText(name []byte) (err error) {
	*t, err = ParseTail(string(name))
	return err
}
