package tfrecord

var Masked = maskedCRC
