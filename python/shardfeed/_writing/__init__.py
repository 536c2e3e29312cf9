"""Read the data of write, and send it to the Go program. Go's side is cmd/shardfeed/internal/writing."""
