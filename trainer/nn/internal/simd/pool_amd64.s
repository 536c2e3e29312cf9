#include "go_asm.h"
#include "textflag.h"

// maximaAVX2 scans eight neighboring windows at once, one in each lane. It uses the general registers as follows:
//
//	DI, R8    the current output line in y and argmax; R8 is 0 if there is no argmax
//	R9        the Pooling
//	R10, R11  the index of the windows' first input line in the plane, and their number of input lines
//	R12       the output column of the first window
//	R13, R14  the stride in bytes, and three times that stride
//	SI, AX    the first window's current input line, and its current value
//	BX, CX    the remaining lines and columns of the windows

#define VALUES Y0
#define MAXIMA Y3
#define ARGMAX Y4
#define COLUMNS Y5       // the input columns of VALUES
#define LINE Y6          // the index of the current input line in the plane
#define LEFT Y7          // the input columns at which the windows start; negative in the padding
#define FIRST_LEFT Y8    // LEFT for the first windows of a line
#define LEFT_STEP Y9     // eight times the stride
#define WIDTH Y10
#define LAST_COLUMN Y11
#define MINUS_ONE Y12
#define MINUS_INF Y13

#define GREATER $0x1e
#define UNORDERED $3

DATA lanes<>+0(SB)/8, $0x0706050403020100
GLOBL lanes<>(SB), RODATA|NOPTR, $8

#define BROADCAST(from, to) \
	VMOVD        from, X1 \
	VPBROADCASTD X1, to

#define LOAD_STRIDE_1 VMOVUPS (AX), VALUES

#define LOAD_STRIDE_2 \
	VMOVUPS (AX), VALUES                        \
	VSHUFPS $0b10001000, 32(AX), VALUES, VALUES \
	VPERMPD $0b11011000, VALUES, VALUES

#define LOAD_FOUR(from, to) \
	VMOVSS    (from), to                   \
	VINSERTPS $0x10, (from)(R13*1), to, to \
	VINSERTPS $0x20, (from)(R13*2), to, to \
	VINSERTPS $0x30, (from)(R14*1), to, to

#define LOAD_ANY_STRIDE \
	LEAQ (AX)(R13*4), DX \
	LOAD_FOUR(AX, X0)    \
	LOAD_FOUR(DX, X1)    \
	VINSERTF128 $1, X1, VALUES, VALUES

// SCAN_WINDOWS visits the values of the windows in row-major order. It replaces those in the padding with -Inf, which
// never becomes the new maximum. Compared as unsigned numbers, their columns exceed LAST_COLUMN on both sides.
#define SCAN_WINDOWS(load, nextLine, nextColumn) \
nextLine:                                   \
	MOVQ      SI, AX                        \
	MOVQ      Pooling_Size(R9), CX          \
	VMOVDQA   LEFT, COLUMNS                 \
nextColumn:                                 \
	load                                    \
	VPMINUD   LAST_COLUMN, COLUMNS, Y1      \
	VPCMPEQD  COLUMNS, Y1, Y1               \
	VBLENDVPS Y1, VALUES, MINUS_INF, VALUES \
	VCMPPS    UNORDERED, VALUES, VALUES, Y1 \
	VCMPPS    GREATER, MAXIMA, VALUES, Y2   \
	VORPS     Y1, Y2, Y2                    \
	VBLENDVPS Y2, VALUES, MAXIMA, MAXIMA    \
	VPADDD    LINE, COLUMNS, Y1             \
	VBLENDVPS Y2, Y1, ARGMAX, ARGMAX        \
	VPSUBD    MINUS_ONE, COLUMNS, COLUMNS   \
	ADDQ      $4, AX                        \
	DECQ      CX                            \
	JNZ       nextColumn                    \
	VPADDD    WIDTH, LINE, LINE             \
	MOVQ      Pooling_Width(R9), AX         \
	LEAQ      (SI)(AX*4), SI                \
	DECQ      BX                            \
	JNZ       nextLine

// func maximaAVX2(p *Pooling, y *float32, argmax []int32, plane *float32, top, lines int)
TEXT ·maximaAVX2(SB), NOSPLIT, $0-64
	MOVQ p+0(FP), R9
	MOVQ y+8(FP), DI
	MOVQ argmax_base+16(FP), R8
	MOVQ Pooling_Stride(R9), R13
	SHLQ $2, R13
	LEAQ (R13)(R13*2), R14

	VPCMPEQD     MINUS_ONE, MINUS_ONE, MINUS_ONE
	VPSLLD       $23, MINUS_ONE, MINUS_INF
	VPBROADCASTD Pooling_Width(R9), WIDTH
	VPADDD       MINUS_ONE, WIDTH, LAST_COLUMN
	VPBROADCASTD Pooling_Stride(R9), Y1
	VPSLLD       $3, Y1, LEFT_STEP
	VPMOVZXBD    lanes<>(SB), FIRST_LEFT
	VPMULLD      Y1, FIRST_LEFT, FIRST_LEFT
	VPBROADCASTD Pooling_Padding(R9), Y1
	VPSUBD       Y1, FIRST_LEFT, FIRST_LEFT

outputLine:
	// Clip the windows' lines to the plane, as inputLines does.
	MOVQ    top+48(FP), R10
	MOVQ    R10, R11
	ADDQ    Pooling_Size(R9), R11
	CMPQ    R11, Pooling_Height(R9)
	CMOVQGT Pooling_Height(R9), R11
	XORQ    R12, R12
	TESTQ   R10, R10
	CMOVQLT R12, R10
	SUBQ    R10, R11
	IMULQ   Pooling_Width(R9), R10
	VMOVDQA FIRST_LEFT, LEFT

eightWindows:
	// A window that contains only -Inf has its maximum at its first value outside the padding.
	BROADCAST(R10, LINE)
	VMOVDQA MINUS_INF, MAXIMA
	VPXOR   ARGMAX, ARGMAX, ARGMAX
	VPMAXSD LEFT, ARGMAX, ARGMAX
	VPADDD  LINE, ARGMAX, ARGMAX

	MOVQ  R12, AX
	IMULQ Pooling_Stride(R9), AX
	SUBQ  Pooling_Padding(R9), AX
	ADDQ  R10, AX
	MOVQ  plane+40(FP), SI
	LEAQ  (SI)(AX*4), SI
	MOVQ  R11, BX
	CMPQ  R13, $8
	JEQ   lineOfStride2
	JLT   lineOfStride1
	SCAN_WINDOWS(LOAD_ANY_STRIDE, lineOfAnyStride, columnOfAnyStride)
	JMP   store
	SCAN_WINDOWS(LOAD_STRIDE_1, lineOfStride1, columnOfStride1)
	JMP   store
	SCAN_WINDOWS(LOAD_STRIDE_2, lineOfStride2, columnOfStride2)

store:
	VMOVUPS MAXIMA, (DI)(R12*4)
	TESTQ   R8, R8
	JZ      stored
	VMOVDQU ARGMAX, (R8)(R12*4)

stored:
	VPADDD LEFT_STEP, LEFT, LEFT
	ADDQ   $8, R12
	MOVQ   Pooling_OutWidth(R9), AX
	CMPQ   R12, AX
	JLT    eightWindows

	LEAQ    (DI)(AX*4), DI
	LEAQ    (R8)(AX*4), AX
	TESTQ   R8, R8
	CMOVQNE AX, R8
	MOVQ    Pooling_Stride(R9), AX
	ADDQ    AX, top+48(FP)
	DECQ    lines+56(FP)
	JNZ     outputLine
	VZEROUPPER
	RET
