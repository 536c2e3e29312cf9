"""Talk to the Go process that reads the data. Go's side is cmd/shardfeed/internal/feed.

launch starts it. process takes batches from shared memory, and layout turns that memory into arrays. leases knows when it is free.
calls asks it single questions, such as for some rows, and rows decodes those. tables shares one process among Datasets.
"""
