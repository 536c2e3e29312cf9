"""Write with a transform, in parts, and resumably. Go's side is cmd/shardfeed/internal/writing."""
