#include "textflag.h"

// This file is the AVX-512 version of feistel.roundPair in feistel.go, which splits a number into a high and
// a low half. Each register holds eight numbers:
//
//	Z0  high half     Z4  lowKey     Z7      lowBits                Z10  mask of the low half
//	Z1  low half      Z5  highKey    Z8, Z9  the factors of hash    Z11  64 - lowBits
//	Z2, Z3  scratch   Z6  radix

// HASH sets Z2 to hash(x ^ key). It changes Z3.
#define HASH(x, key) \
	VPXORQ  key, x, Z2  \
	VPMULLQ Z8, Z2, Z2  \
	VPSRLQ  $32, Z2, Z3 \
	VPXORQ  Z3, Z2, Z2  \
	VPMULLQ Z9, Z2, Z2

// func round8(numbers *int, n int, lowKey, highKey, radix uint64, lowBits uint)
TEXT ·round8(SB), NOSPLIT, $0-48
	MOVQ         numbers+0(FP), SI
	MOVQ         n+8(FP), DX
	VPBROADCASTQ lowKey+16(FP), Z4
	VPBROADCASTQ highKey+24(FP), Z5
	VPBROADCASTQ radix+32(FP), Z6
	MOVQ         lowBits+40(FP), CX
	VPBROADCASTQ CX, Z7
	MOVQ         $0x9e3779b97f4a7c15, AX
	VPBROADCASTQ AX, Z8
	MOVQ         $0xd6e8feb86659fd93, AX
	VPBROADCASTQ AX, Z9
	MOVQ         $1, AX
	SHLQ         CX, AX
	DECQ         AX
	VPBROADCASTQ AX, Z10
	MOVQ         $64, AX
	SUBQ         CX, AX
	VPBROADCASTQ AX, Z11

vector:
	VMOVDQU64 (SI), Z1
	VPSRLVQ   Z7, Z1, Z0

	// Add the top bits of the high half's hash to the low half.
	HASH(Z0, Z4)
	VPSRLVQ   Z11, Z2, Z2
	VPADDQ    Z2, Z1, Z1
	VPANDQ    Z10, Z1, Z1

	// Scale the low half's hash to [0, radix): take the top 64 bits of its product with the 32-bit radix.
	HASH(Z1, Z5)
	VPSRLQ   $32, Z2, Z3
	VPMULUDQ Z6, Z2, Z2
	VPMULUDQ Z6, Z3, Z3
	VPSRLQ   $32, Z2, Z2
	VPADDQ   Z3, Z2, Z2
	VPSRLQ   $32, Z2, Z2

	// Add that to the high half, modulo the radix.
	VPADDQ  Z2, Z0, Z0
	VPSUBQ  Z6, Z0, Z2
	VPMINUQ Z2, Z0, Z0

	// Join the halves, and move on to the next eight numbers.
	VPSLLVQ   Z7, Z0, Z0
	VPORQ     Z1, Z0, Z0
	VMOVDQU64 Z0, (SI)
	ADDQ      $64, SI
	SUBQ      $8, DX
	JNZ       vector
	VZEROUPPER
	RET

// func hasAVX512DQ() bool
TEXT ·hasAVX512DQ(SB), NOSPLIT, $0-1
	MOVB $0, ret+0(FP)
	MOVL $1, AX
	CPUID
	BTL  $27, CX       // XGETBV is enabled
	JCC  no

	XORL  CX, CX
	XGETBV
	NOTL  AX
	TESTL $0xe6, AX // the system saves all vector and mask registers
	JNE   no

	MOVL  $7, AX
	CPUID
	BTL   $17, BX
	SETCS ret+0(FP)

no:
	RET
