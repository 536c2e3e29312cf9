package tfrecord

var Masked = masked
