package ipcfile

import (
	"testing"

	flatbuffers "github.com/google/flatbuffers/go"

	"github.com/shardfeed/shardfeed/batch"
)

func TestTimeBitWidth(t *testing.T) {
	for bits, want := range map[int32]batch.Type{0: batch.Int32, 32: batch.Int32, 64: batch.Int64} {
		b := flatbuffers.NewBuilder(0)
		b.StartObject(2)
		b.PrependInt32Slot(1, bits, 0) // 0 omits bitWidth
		typ := b.EndObject()
		b.StartObject(4)
		b.PrependByteSlot(2, typeTime, 0)
		b.PrependUOffsetTSlot(3, typ, 0)
		b.Finish(b.EndObject())
		if got, _ := numericType(rootTable(b.FinishedBytes())); got != want {
			t.Errorf("bitWidth %d: got %v, want %v", bits, got, want)
		}
	}
}
