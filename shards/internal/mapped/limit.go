package mapped

// MaxPartMappings returns how many mappings the parts of all Sparse tables may have.
func MaxPartMappings() int64 { return int64(MaxFiles()) / 4 * 3 }
