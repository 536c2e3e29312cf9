package hub

const MaxSiblings = maxSiblings
