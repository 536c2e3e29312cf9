#include "textflag.h"

// SSE2, which every amd64 processor has.

// FOUR copies a value to all four words of x.
#define FOUR(word, x) \
	MOVL   $word, AX \
	MOVQ   AX, x     \
	PSHUFD $0, x, x

// func renew(state *[2 * words]uint32, block *[words]uint32)
TEXT ·renew(SB), NOSPLIT, $0-16
	MOVQ state+0(FP), SI
	MOVQ block+8(FP), DI
	FOUR(0x80000000, X4)
	FOUR(0x9908b0df, X5)
	FOUR(0x9d2c5680, X6)
	FOUR(0xefc60000, X7)
	XORL CX, CX

four:
	// y = state[k]&0x80000000 | state[k+1]&0x7fffffff
	MOVOU (SI)(CX*4), X0
	MOVOU 4(SI)(CX*4), X1
	PXOR  X1, X0
	PAND  X4, X0
	PXOR  X1, X0

	// y = state[k+far] ^ y>>1 ^ -(y&1)&0x9908b0df
	PSRLL $1, X0
	PSLLL $31, X1
	PSRAL $31, X1
	PAND  X5, X1
	PXOR  X1, X0
	MOVOU (4*397)(SI)(CX*4), X1
	PXOR  X1, X0
	MOVOU X0, (4*624)(SI)(CX*4)

	// y ^= y >> 11
	MOVO  X0, X1
	PSRLL $11, X1
	PXOR  X1, X0

	// y ^= y << 7 & 0x9d2c5680
	MOVO  X0, X1
	PSLLL $7, X1
	PAND  X6, X1
	PXOR  X1, X0

	// y ^= y << 15 & 0xefc60000
	MOVO  X0, X1
	PSLLL $15, X1
	PAND  X7, X1
	PXOR  X1, X0

	// block[k] = y ^ y>>18
	MOVO  X0, X1
	PSRLL $18, X1
	PXOR  X1, X0
	MOVOU X0, (DI)(CX*4)
	ADDQ  $4, CX
	CMPQ  CX, $624
	JLT   four
	RET

// func remainderPairs(draws []uint32, n uint32)
//
// A float64 holds each integer below 2^53, and a quotient of two words that is
// rounded to it never reaches the next integer. So the remainders are exact.
TEXT ·remainderPairs(SB), NOSPLIT, $0-28
	MOVQ     draws_base+0(FP), SI
	MOVQ     draws_len+8(FP), CX
	MOVL     n+24(FP), AX
	CVTSL2SD AX, X2
	DECL     AX
	CVTSL2SD AX, X3
	UNPCKLPD X3, X2                  // n and n-1
	MOVL     $2, AX
	CVTSL2SD AX, X3
	UNPCKLPD X3, X3
	MOVQ     $0x4330000043300000, AX
	MOVQ     AX, X4
	MOVQ     $0x4330000000000000, AX // 2^52, whose last bit counts 1
	MOVQ     AX, X5
	UNPCKLPD X5, X5
	LEAQ     (SI)(CX*4), CX
	SUBQ     $8, CX                  // offset of the last pair

pair:
	CMPQ      SI, CX
	JHI       done
	MOVQ      (SI), X0
	PUNPCKLLQ X4, X0  // 2^52 + the word
	SUBPD     X5, X0
	MOVAPD    X0, X1
	DIVPD     X2, X1
	CVTTPD2PL X1, X1
	CVTPL2PD  X1, X1
	MULPD     X2, X1
	SUBPD     X1, X0
	CVTTPD2PL X0, X0
	MOVQ      X0, (SI)
	SUBPD     X3, X2
	ADDQ      $8, SI
	JMP       pair

done:
	RET
