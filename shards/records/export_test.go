package records

// ReadAsTable exposes the slow path of ToBatch, which tests use as a reference implementation.
var ReadAsTable = readAsTable
