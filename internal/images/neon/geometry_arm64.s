#include "textflag.h"
#include "instructions.h"

// backward holds the indices that reverse four pixels.
DATA backward<>+0(SB)/8, $"\x0c\x0d\x0e\x0f\x08\x09\x0a\x0b"
DATA backward<>+8(SB)/8, $"\x04\x05\x06\x07\x00\x01\x02\x03"
GLOBL backward<>(SB), RODATA|NOPTR, $16

// func SwapReversed(left, right []byte)
//
// It swaps eight pixels at a time.
TEXT ·SwapReversed(SB), NOSPLIT, $0-48
	MOVD left_base+0(FP), R0
	MOVD right_base+24(FP), R1
	MOVD right_len+32(FP), R2
	MOVD $backward<>(SB), R3
	VLD1 (R3), [V31.B16]
	ADD  R2, R1, R2

pixels:
	SUB    $32, R2
	VLD1   (R0), [V0.B16, V1.B16]
	VLD1   (R2), [V2.B16, V3.B16]
	VTBL   V31.B16, [V3.B16], V4.B16
	VTBL   V31.B16, [V2.B16], V5.B16
	VTBL   V31.B16, [V1.B16], V6.B16
	VTBL   V31.B16, [V0.B16], V7.B16
	VST1.P [V4.B16, V5.B16], 32(R0)
	VST1   [V6.B16, V7.B16], (R2)
	CMP    R1, R2
	BHI    pixels
	RET

// neighbors holds the offsets of the four pixels around a point, relative to its rounded-down position.
DATA neighbors<>+0(SB)/4, $-1
DATA neighbors<>+4(SB)/4, $0
DATA neighbors<>+8(SB)/4, $1
DATA neighbors<>+12(SB)/4, $2
GLOBL neighbors<>(SB), RODATA|NOPTR, $16

// NEIGHBORS sets a, b, c and d to the four column or line indices around coordinate, clamped to [0,
// last].
#define NEIGHBORS(coordinate, last, a, b, c, d) \
	VDUP coordinate, V0.S4      \
	VADD V23.S4, V0.S4, V0.S4   \
	SMAX_4S(22, 0, 0)           \
	VUMIN last.S4, V0.S4, V0.S4 \
	VMOV V0.S[0], a             \
	VMOV V0.S[1], b             \
	VMOV V0.S[2], c             \
	VMOV V0.S[3], d

// HORNER evaluates one line's cubic polynomial for the two channels that WIDEN converts to float64.
#define HORNER(WIDEN, result, number) \
	WIDEN(3, 4)                    \
	WIDEN(0, 5)                    \
	WIDEN(2, 6)                    \
	WIDEN(1, number)               \
	VFMLS V16.D2, V4.D2, V5.D2     \
	VFMLA V16.D2, V5.D2, V6.D2     \
	VFMLA V16.D2, V6.D2, result.D2

// ACROSS interpolates horizontally within line y. It writes red and green to one register and blue to
// another; each register is passed both by name and by number. The coefficients are small integers, so
// float32 represents them exactly.
#define ACROSS(y, redGreen, redGreenNumber, blue, blueNumber) \
	MADD  R3, R2, y, R13                            \
	FMOVS (R13)(R5<<2), F0                          \
	FMOVS (R13)(R6<<2), F1                          \
	FMOVS (R13)(R7<<2), F2                          \
	FMOVS (R13)(R8<<2), F3                          \
	VTBL  V24.B16, [V0.B16], V0.B16                 \
	VTBL  V24.B16, [V1.B16], V1.B16                 \
	VTBL  V24.B16, [V2.B16], V2.B16                 \
	VTBL  V24.B16, [V3.B16], V3.B16                 \
	VSUB  V3.S4, V2.S4, V3.S4                       \
	VSUB  V0.S4, V2.S4, V2.S4 /* c - a */           \
	VSUB  V1.S4, V0.S4, V0.S4                       \
	VADD  V0.S4, V3.S4, V3.S4 /* a - b + c - d */   \
	VADD  V3.S4, V0.S4, V0.S4 /* 2*(a-b) + c - d */ \
	SCVTF_4S(0, 0)                                  \
	SCVTF_4S(1, 1)                                  \
	SCVTF_4S(2, 2)                                  \
	SCVTF_4S(3, 3)                                  \
	HORNER(FCVTL_2D, redGreen, redGreenNumber)      \
	HORNER(FCVTL2_2D, blue, blueNumber)

// DOWN interpolates vertically between four lines, with the same order of operations as the Go function
// cubic. The truncated result replaces register number b, and result must be that register's name.
#define DOWN(a, b, c, d, result) \
	FSUB_2D(a, b, 0)                       \
	FSUB_2D(c, 0, 0)                       \
	FADD_2D(d, 0, 0) /* b - a - c + d */   \
	FSUB_2D(b, a, 1)                       \
	FADD_2D(1, 1, 1)                       \
	FADD_2D(c, 1, 1)                       \
	FSUB_2D(d, 1, 1) /* 2*(a-b) + c - d */ \
	FSUB_2D(a, c, 2) /* c - a */           \
	VFMLA V17.D2, V0.D2, V1.D2             \
	VFMLA V17.D2, V1.D2, V2.D2             \
	VFMLA V17.D2, V2.D2, result.D2         \
	FCVTZU_2D(b, b)

// func Bicubic(line, pix []byte, width, height int32, p *[6]float64, fill uint32)
//
// It computes one pixel at a time. A vector holds either a point's x and y, or channels of one pixel.
TEXT ·Bicubic(SB), NOSPLIT, $0-68
	MOVD  line_base+0(FP), R0
	MOVD  line_len+8(FP), R1
	MOVD  pix_base+24(FP), R2
	MOVW  width+48(FP), R5
	MOVW  height+52(FP), R6
	MOVD  p+56(FP), R7
	MOVWU fill+64(FP), R4
	LSL   $2, R5, R3                     // the stride
	VMOV  R5, V28.D[0]
	VMOV  R6, V28.D[1]
	SCVTF_2D(28, 28)                     // the size
	SUB   $1, R5
	SUB   $1, R6
	VDUP  R5, V20.S4                     // the last column
	VDUP  R6, V21.S4                     // the last line
	VMOVI $0, V22.B16
	MOVD  $neighbors<>(SB), R5
	VLD1  (R5), [V23.S4]
	MOVD  $·widening(SB), R5
	VLD1  (R5), [V24.B16]
	VLD3  (R7), [V25.D2, V26.D2, V27.D2] // the three columns of p
	FMOVD $(0.5), F29
	VDUP  V29.D[0], V29.D2
	FADD_2D(29, 29, 30)                  // 1
	VMOV  V29.B16, V31.B16               // t

pixel:
	VMOV  V26.B16, V0.B16
	VFMLA V31.D2, V25.D2, V0.D2
	FADD_2D(27, 0, 0)            // the point
	FADD_2D(30, 31, 31)
	FCMGE_2D(22, 0, 1)
	FCMGT_2D(0, 28, 2)
	VAND  V1.B16, V2.B16, V1.B16 // whether x and y are inside
	VMOV  V1.D[0], R5
	VMOV  V1.D[1], R6
	TST   R5, R6
	BEQ   outside

	FSUB_2D(29, 0, 0)
	FRINTM_2D(0, 1)
	FSUB_2D(1, 0, 0)
	VDUP V0.D[0], V16.D2 // the fractional part of x
	VDUP V0.D[1], V17.D2 // the fractional part of y
	FCVTZS_2D(1, 1)
	NEIGHBORS(V1.S[0], V20, R5, R6, R7, R8)
	NEIGHBORS(V1.S[2], V21, R9, R10, R11, R12)

	ACROSS(R9, V8, 8, V12, 12)
	ACROSS(R10, V9, 9, V13, 13)
	ACROSS(R11, V10, 10, V14, 14)
	ACROSS(R12, V11, 11, V15, 15)
	DOWN(8, 9, 10, 11, V9)
	DOWN(12, 13, 14, 15, V13)
	VUZP1   V13.S4, V9.S4, V0.S4
	UQXTN_4H(0, 0)
	UQXTN_8B(0, 0)
	FMOVS.P F0, 4(R0)
	SUBS    $4, R1
	BGT     pixel
	RET

outside:
	MOVW.P R4, 4(R0)
	SUBS   $4, R1
	BGT    pixel
	RET
