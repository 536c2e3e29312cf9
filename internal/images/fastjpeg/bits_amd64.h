// These macros read Huffman codes from compressed data, whose address the including file defines as INPUT. They
// overwrite R13 and R14.

#define INDEX AX   // index of the current Huffman table entry
#define BITS BX    // bit buffer, most significant bit first
#define LENGTH CX
#define COUNT DX   // number of bits in BITS that come from bytes before NEXT
#define NEXT SI
#define BLOCK DI
#define TABLE R8
#define K R9       // zigzag index of the last decoded coefficient

// REFILL fills all 64 bits of BITS, and raises COUNT to at least 56.
#define REFILL \
	MOVBEQ (NEXT), R13     \
	SHRXQ  COUNT, R13, R13 \
	ORQ    R13, BITS       \
	MOVL   $63, R13        \
	SUBL   COUNT, R13      \
	SHRL   $3, R13         \
	ADDQ   R13, NEXT       \
	ORL    $56, COUNT

#define PEEK(n) \
	MOVL  $(64-n), INDEX \
	SHRXQ INDEX, BITS, INDEX

#define CONSUME \
	SHLXQ LENGTH, BITS, BITS \
	SUBL  LENGTH, COUNT

// VALUE sets R14 to the value of the current entry's last coefficient.
#define VALUE \
	XORL  R14, R14       \
	SUBL  LENGTH, R14    \
	SHRXQ R14, BITS, R14 \
	ADDW  6(TABLE)(INDEX*8), R14

// LONG sets INDEX to the second-level table entry for a code that is longer than n bits.
#define LONG(n) \
	MOVWLZX 6(TABLE)(INDEX*8), R13              \
	TESTL   R13, R13                            \
	JEQ     bad                                 \
	PEEK(const_longBits)                        \
	ANDL    $((1<<(const_longBits-n))-1), INDEX \
	ADDL    R13, INDEX

// SEEK starts reading at the bit position in NEXT.
#define SEEK \
	MOVL NEXT, LENGTH \
	ANDL $7, LENGTH   \
	SHRQ $3, NEXT     \
	ADDQ INPUT, NEXT  \
	XORL BITS, BITS   \
	XORL COUNT, COUNT \
	REFILL            \
	CONSUME

// TELL sets R13 to the current bit position.
#define TELL \
	MOVQ NEXT, R13 \
	SUBQ INPUT, R13 \
	SHLQ $3, R13   \
	SUBQ COUNT, R13
